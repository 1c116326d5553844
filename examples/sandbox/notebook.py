"""Supports the habits of models that have learnt Python in notebooks and in Markdown."""

import ast
import builtins
import io
import re
import sys

from hints import packages_hint
from plots import Pictures

#: pandas would assume a terminal of 80 characters, and hide the columns in the middle.
_TABLE_OPTIONS = {"display.max_columns": 50, "display.width": 1000}
_FENCED = re.compile(r"(\s*)```[\w ]*(\r?\n.*\n)[ \t]*```\s*", re.DOTALL)
#: IPython's commands that install packages, or that only configure a notebook.
_SKIPPED = re.compile(
    r"(?P<indent>[ \t]*)(?:%(?:matplotlib|config)|[%!] ?(?P<pip>(?:python3? -m )?pip3? install))\b"
)


def widen_tables() -> None:
    if pandas := sys.modules.get("pandas"):
        for name, value in _TABLE_OPTIONS.items():
            pandas.set_option(name, value)


def without_fence(code: str) -> str:
    """Remove a Markdown fence around the whole code. Lines keep their numbers."""
    fenced = _FENCED.fullmatch(code)
    return fenced[1] + fenced[2] if fenced else code


def parse(code: str, file_name: str) -> ast.Module:
    """Parse the code, skipping the `_SKIPPED` commands. Raises `SyntaxError`."""
    lines = io.StringIO(code, newline=None).readlines()
    while True:
        try:
            return ast.parse("".join(lines), file_name)
        except SyntaxError as error:  # so a line within a string is never changed
            index = (error.lineno or 0) - 1
            if not 0 <= index < len(lines) or not (command := _SKIPPED.match(lines[index])):
                raise
        if command["pip"]:
            sys.stdout.write(f"Line {index + 1} was skipped. {packages_hint()}\n")
        lines[index] = f"{command['indent']}pass\n"


def define_display(pictures: Pictures) -> None:
    """Add IPython's `display`, which prints values and saves pictures."""

    def display(*values: object) -> None:
        for value in values:
            if not pictures.save(value):
                sys.stdout.write(f"{value!r}\n")

    vars(builtins)["display"] = display
