"""The functions behind HTTP. Funker and its rivals run the same code."""

import time

WAIT_S = 0.020
CPU_S = 0.002


def empty(name: str) -> str:
    return f"Hello, {name}!"


def waiting(name: str) -> str:
    """Stands for a handler that waits for a database or an API."""
    time.sleep(WAIT_S)
    return empty(name)


def computing(name: str) -> str:
    """Uses the same CPU time on every machine, however often the thread is interrupted."""
    end = time.thread_time() + CPU_S
    while time.thread_time() < end:
        sum(range(1000))
    return empty(name)
