"""Imports zmq, which every replica needs, and exits."""

from __future__ import annotations

import zmq  # noqa: F401
