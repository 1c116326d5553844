"""Benchmarks. Each result is shown with its floor: the minimum the engine or network needs."""

from pathlib import Path

#: The clone that holds the benchmarks.
ROOT = Path(__file__).resolve().parents[1]
