"""Which parameter annotations denote a file, and which denote text."""

from __future__ import annotations

import sys
from typing import Any

import pytest

from funker_runtime.codec.parameters import Parameters

POSTPONED = "from __future__ import annotations\n"
CHECKED = f"{POSTPONED}from typing import TYPE_CHECKING\nif TYPE_CHECKING:\n    "


def parameters_of(code: str, annotation: str) -> Parameters:
    module: dict[str, Any] = {}
    source = f"{code}\ndef handle(x: {annotation}, y=None): ..."
    exec(compile(source, "handler.py", "exec", dont_inherit=True), module)
    return Parameters(module["handle"])


@pytest.mark.parametrize(
    ("code", "annotation"),
    [
        ("from typing import BinaryIO", "BinaryIO"),
        ("from typing import BinaryIO", "'BinaryIO'"),
        ("from typing import BinaryIO, Optional", "Optional['BinaryIO']"),
        ("from typing import BinaryIO", "None | BinaryIO"),
        ("from typing import Annotated, BinaryIO", "Annotated[BinaryIO | None, 'a picture']"),
        ("from typing import IO", "IO[bytes]"),
        ("import typing as t", "t.Optional[t.BinaryIO]"),
        (f"{POSTPONED}import typing as t", "t.BinaryIO"),
        (f"{POSTPONED}from typing import BinaryIO as File, Optional", "Optional[File]"),
        (f"{CHECKED}from typing import BinaryIO", "BinaryIO"),
        (f"{CHECKED}import typing as t", "t.BinaryIO | None"),
        ("import io", "io.BufferedReader"),
        ("import io", "io.BytesIO"),
        ("from typing import BinaryIO, NewType; File = NewType('File', BinaryIO)", "File"),
        pytest.param(
            "from typing import BinaryIO; type File = BinaryIO" if sys.version_info >= (3, 12)
            else "from typing import BinaryIO as File",
            "File",
        ),
    ],
)  # fmt: skip
def test_all_spellings_of_a_file_annotation_mean_a_file(code: str, annotation: str) -> None:
    assert parameters_of(code, annotation).files == ("x",)


@pytest.mark.parametrize(
    ("code", "annotation", "is_text"),
    [
        ("", "str", True),
        ("from typing import Optional", "Optional[str]", True),
        (f"{POSTPONED}import typing as t", "t.Annotated[str, 'a name']", True),
        ("", "str | bytes", False),
        ("", "bytes", False),
        ("import typing", "typing.TextIO", False),
        ("import io", "io.StringIO", False),
        ("import typing", "list[typing.BinaryIO]", False),
        ("BinaryIO = bytes", "BinaryIO", False),
        (f"{CHECKED}from shop import Order", "Order | None", False),
        (POSTPONED, "1 / 0", False),
    ],
)
def test_other_annotations_do_not_mean_a_file(code: str, annotation: str, is_text: bool) -> None:
    parameters = parameters_of(code, annotation)
    assert (parameters.files, parameters.takes_text) == ((), is_text)
