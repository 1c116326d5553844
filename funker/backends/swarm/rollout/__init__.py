"""Replaces a function's version, and verifies the new one."""
