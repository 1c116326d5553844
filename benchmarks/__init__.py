"""Benchmarks. Each result is shown with its floor: the minimum the engine or network needs."""
