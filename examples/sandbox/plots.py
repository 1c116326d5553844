"""Saves matplotlib's figures and Pillow's images as pictures in the working directory."""

import contextlib
import functools
import importlib
import itertools
import os
import sys
import weakref
from pathlib import Path
from typing import Any

plt: Any = None
with contextlib.suppress(ModuleNotFoundError):  # every package is optional
    plt = importlib.import_module("matplotlib.pyplot")
    plt.switch_backend("agg")
    # matplotlib's own fonts have no Chinese, Japanese or Korean. It falls back glyph by glyph.
    _font = importlib.import_module("noto_cjk_sans_jp_regular").FONT_PATH
    importlib.import_module("matplotlib.font_manager").fontManager.addfont(_font)
    plt.rcParams["font.family"] = ["sans-serif", "Noto Sans CJK JP"]

_DPI = 80
#: The formats that a model sees as pictures.
_PICTURE_SUFFIXES = (".png", ".jpg", ".jpeg", ".webp")


class Pictures:
    """Makes `show()` save and close figures, as in a notebook. Each is saved only once."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        #: The picture to which each figure was last saved.
        self._saved: weakref.WeakKeyDictionary[Any, Path] = weakref.WeakKeyDictionary()
        if plt is not None:
            self._patch_matplotlib()

    def save(self, value: Any) -> bool:
        """Save a figure or an image. Return False for any other value."""
        if plt is not None and isinstance(value, plt.Figure):
            self._save_figure(value)
            return True
        pillow = sys.modules.get("PIL.Image")
        if pillow and isinstance(value, pillow.Image) and (png := value._repr_png_()):
            self._free_path("image", 1).write_bytes(png)
            return True
        return False

    def save_open_figures(self) -> None:
        for number in plt.get_fignums() if plt else ():
            self._save_figure(plt.figure(number))

    def _patch_matplotlib(self) -> None:
        """Replace the functions, not the backend, because code often calls `use("Agg")`."""
        original_savefig = plt.Figure.savefig

        @functools.wraps(plt.show)
        def show_all(*_args: object, **_kwargs: object) -> None:
            self.save_open_figures()

        def show_figure(figure: Any, *_args: object, **_kwargs: object) -> None:
            self._save_figure(figure)

        @functools.wraps(original_savefig)
        def savefig(figure: Any, fname: Any, **options: object) -> None:
            was_stale = figure.stale
            original_savefig(figure, fname, **options)
            figure.stale = was_stale  # saving in another format is no change
            if isinstance(fname, str | os.PathLike):
                self._record(figure, Path(os.fsdecode(fname)).resolve())

        plt.show = show_all
        plt.Figure.show = show_figure
        plt.Figure.savefig = savefig

    def _record(self, figure: Any, path: Path) -> None:
        path = path if path.suffix else path.with_suffix(".png")  # as matplotlib does
        if path.suffix.lower() in _PICTURE_SUFFIXES:
            self._saved[figure] = path
            figure.stale = False  # matplotlib sets it again at each change

    def _save_figure(self, figure: Any) -> None:
        """Save a figure as `plotN.png`, unless a picture already shows it, and close it."""
        saved = self._saved.get(figure)
        if figure.stale or saved is None or not saved.exists():
            path = self._free_path("plot", getattr(figure, "number", None) or 1)
            # "tight" includes long labels, and a legend beside the axes.
            figure.savefig(path, dpi=_DPI, bbox_inches="tight")
        plt.close(figure)

    def _free_path(self, stem: str, first_number: int) -> Path:
        paths = (self._directory / f"{stem}{n}.png" for n in itertools.count(first_number))
        return next(path for path in paths if not path.exists())
