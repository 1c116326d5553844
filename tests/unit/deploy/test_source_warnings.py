"""A deploy notices `funker.typed`, and annotations that only hold with it."""

import pytest

from funker.deploy.source_warnings import warnings_of
from funker.images.source.handler_arguments import signature_of
from funker.images.source.reader import read_source
from funker.spec import FunctionConfig

MODELS = """
import enum, dataclasses, typing, pydantic
class Level(str, enum.Enum): LOW = "low"
class Base(pydantic.BaseModel): ...
class Order(Base): ...
@dataclasses.dataclass
class Place: ...
class Row(typing.TypedDict): ...
Levels = list[Level]
Loop = Loop
"""
IMPORTS = "import datetime as dt, funker, models\nfrom models import *\nfrom decimal import Decimal"
IMPORTS += "\nfrom models import Level, Order as Sale, Place, Row, Levels, Loop\n"
CONFIG = FunctionConfig(name="f", source=".")


@pytest.fixture
def source_with(write_function):
    def read(code, **files):
        files = {name.replace("_", "."): text for name, text in files.items()}
        return read_source(write_function(code, files={"models.py": MODELS, **files}))

    return read


@pytest.mark.parametrize(
    "annotation",
    [
        *("Path | None", "Level", "'Level'", "Sale", "models.Order", "Place"),
        *(
            "Levels",
            "dict[str, list[Place]]",
            "Annotated[Level, 'x']",
            "Optional[Sale]",
        ),
    ],
)
def test_an_annotation_that_needs_conversion_is_named(source_with, annotation):
    source = source_with(f"{IMPORTS}def handle(a: int, b: {annotation}): ...")
    (warning,) = warnings_of(CONFIG, source, CONFIG)
    assert f"declares `b: {annotation.strip(chr(39))}`, but" in warning
    assert "@funker.typed" in warning


@pytest.mark.parametrize(
    "annotation",
    [
        *("str", "list[dict[str, int]]", "Row", "Literal['date', Level.LOW]", "bytes", "BinaryIO"),
        *("dt.date", "Decimal | None", "set[int]"),
        *("Annotated[str, Level]", "funker.Request", "Unknown", "Loop", "'not valid'"),
    ],
)
def test_an_annotation_of_standard_types_gets_no_warning(source_with, annotation):
    source = source_with(f"{IMPORTS}def handle(b: {annotation}): ...\ndef other(b: Level): ...")
    assert warnings_of(CONFIG, source, CONFIG) == ()


def test_subscribers_and_field_defaults_are_checked(source_with):
    code = "@funker.subscriber('a')\ndef on_a(level: Level): ...\ndef handle(n=Field(1)): ..."
    on_a, handle = warnings_of(CONFIG, source_with(IMPORTS + code), CONFIG)
    assert "on_a declares `level: Level`" in on_a
    assert "handle declares `n: Field(…)`" in handle


@pytest.mark.parametrize(
    ("head", "is_typed"),
    [
        ("import funker\n@funker.typed", True),
        ("import funker as fk\n@other\n@fk.typed", True),
        ("from funker import typed as checked\n@checked", True),
        ("import funker\n@getattr(funker, 'typed', lambda f: f)", True),
        ("import funker\nfrom mine import typed\n@typed", False),
        ("# @funker.typed", False),
    ],
)
def test_only_a_typed_function_gets_pydantic(source_with, head, is_typed):
    source = source_with(f"{head}\ndef handle(x): ...")
    assert signature_of(source, CONFIG).is_typed == is_typed
    assert (source.python is not None) == is_typed


@pytest.mark.parametrize("manifest", ["requirements_txt", "pylock_toml"])
def test_pydantic_is_installed_after_the_functions_own_packages(source_with, manifest):
    own = source_with("def handle(): ...", **{manifest: "# none"}).python.command
    other_module = {"app_py": "import funker\n@funker.typed\ndef handle(): ...", manifest: "# none"}
    command = source_with("from app import handle", **other_module).python.command
    assert command == f"{own} && python3 -m pip install 'pydantic<3'"


def test_a_typed_function_without_a_schema_is_reported(source_with):
    source = source_with("import funker\n@funker.typed\ndef handle(day: date): ...")
    built = CONFIG.changed(labels=signature_of(source, CONFIG).label())
    (warning,) = warnings_of(CONFIG, source, built)
    assert "approximate schema" in warning


def test_a_schema_that_a_provider_rejects_is_reported(source_with):
    source = source_with("def handle(options: dict): ...")
    built = CONFIG.changed(labels=signature_of(source, CONFIG).label())
    (warning,) = warnings_of(CONFIG, source, built)
    assert warning.startswith("f as an MCP tool: ")
    assert "options" in warning
