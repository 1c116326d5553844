"""Saves matplotlib's figures as pictures in the working directory."""

import contextlib
import functools
import importlib
import itertools
from pathlib import Path
from typing import Any

plt: Any = None
with contextlib.suppress(ModuleNotFoundError):  # every package is optional
    plt = importlib.import_module("matplotlib.pyplot")
    plt.switch_backend("agg")

_DPI = 80


def save_when_shown(directory: Path) -> None:
    """Make `show()` save and close figures, as in a notebook."""
    if plt is None:
        return

    # Replaces the functions, not the backend, because code often calls `matplotlib.use("Agg")`.
    @functools.wraps(plt.show)
    def show_all(*_args: object, **_kwargs: object) -> None:
        save_open_figures(directory)

    def show_figure(figure: Any, *_args: object, **_kwargs: object) -> None:
        _save(figure, directory)

    plt.show = show_all
    plt.Figure.show = show_figure


def save_open_figures(directory: Path) -> None:
    for number in plt.get_fignums() if plt else ():
        _save(plt.figure(number), directory)


def _save(figure: Any, directory: Path) -> None:
    """Save a figure as `plotN.png`, with its own number or the next one that is free."""
    numbers = itertools.count(getattr(figure, "number", 1))
    paths = (directory / f"plot{number}.png" for number in numbers)
    figure.savefig(next(path for path in paths if not path.exists()), dpi=_DPI)
    plt.close(figure)
