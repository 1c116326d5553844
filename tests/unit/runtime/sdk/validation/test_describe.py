"""The schema of a typed handler is generated without starting its module."""

import json
import subprocess
import sys
import textwrap

import pytest

MODELS = """
from pydantic import BaseModel
class Place(BaseModel):
    city: str
"""
#: What a module does at its start, and can't do during a deploy.
STARTUP = """
import os
import funker
import not_installed
client = not_installed.Client(os.environ["API_KEY"])
print("connecting")
"""


def describe(directory, code, file="handler.py", handler="handler:handle", *options):
    for name, text in {file: STARTUP + textwrap.dedent(code), "models.py": MODELS}.items():
        (directory / name).parent.mkdir(exist_ok=True)
        (directory / name).write_text(text)
    command = [sys.executable, "-PBm", "funker_runtime.sdk.validation.describe", file, handler]
    return json.loads(subprocess.check_output([*command, *options], cwd=directory))


@pytest.mark.parametrize(
    "code",
    [
        "from models import Place\n@client.traced\ndef handle(x: Place): client.go()",
        "import models as m\nasync def handle(x: 'm.Place') -> not_installed.Result: ...",
        "from models import *\nAlias = Place\ndef handle(request, x: Alias): ...",
        "try:\n from models import Place\nfinally: pass\ndef handle(x: Place): ...",
        """
        import pydantic
        class Place(pydantic.BaseModel):
            city: str = pydantic.Field(description="client")
            @pydantic.field_validator("city")
            def exists(cls, city): return client.find(city)
        def handle(x: Place): ...
        """,
    ],
    ids=["decorated", "quoted", "alias", "try", "validator"],
)
def test_only_what_the_signature_needs_is_run(tmp_path, code):
    schema = describe(tmp_path, code)["schema"]
    assert schema["properties"] == {"x": {"$ref": "#/$defs/Place"}}
    assert schema["$defs"]["Place"]["required"] == ["city"]


def test_a_handler_in_a_package_may_import_relatively(tmp_path):
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/types.py").write_text("Count = int")
    code = "from .types import Count\ndef place(n: Count = 1): ..."
    schema = describe(tmp_path, code, "shop/orders.py", "shop.orders:place")["schema"]
    assert schema["properties"] == {"n": {"default": 1, "type": "integer"}}


def test_a_signature_that_needs_a_secret_is_reported(tmp_path):
    report = describe(tmp_path, "def handle(region: str = os.environ['NO_REGION']): ...")
    assert report == {"error": "KeyError: 'NO_REGION'"}


CHOICES = "from typing import Literal\ndef handle(x: Literal[tuple(FORMATS)]): ..."
REGISTRY = "FORMATS = ['a']\ndef register(name): FORMATS.append(name)\n"


@pytest.mark.parametrize(
    "code",
    [
        "FORMATS = {'a': 1}\nFORMATS['b'] = 2\nprint(client)",
        "FORMATS = []\nfor name in 'ab': FORMATS.append(name)",
        "FORMATS = ['a']\ndef add(f): FORMATS.append(f.__name__)\n@add\ndef b(): ...",
        "FORMATS = ['a']\ndef fill(names): names.append('b')\nfill(FORMATS)",
        "from registry import FORMATS, register\nregister('b')",
        "from registry import FORMATS\nimport plugin",
    ],
    ids=["item", "method", "decorator", "argument", "imported", "plugin"],
)
def test_choices_that_are_added_later_are_in_the_schema(tmp_path, code):
    (tmp_path / "registry.py").write_text(REGISTRY)
    (tmp_path / "plugin.py").write_text("import registry\nregistry.register('b')")
    report = describe(tmp_path, f"{code}\n{CHOICES}")
    assert report.keys() == {"schema", "result_kind", "result_schema"}
    assert report["schema"]["properties"]["x"]["enum"] == ["a", "b"]


def test_choices_that_need_the_network_are_reported(tmp_path):
    report = describe(tmp_path, f"FORMATS = ['a', 'b']\nFORMATS.extend(client.list())\n{CHOICES}")
    assert report["schema"]["properties"]["x"]["enum"] == ["a", "b"]
    assert "not_installed" in report["inexact"]


def test_a_typed_result_has_a_schema_with_the_name_of_its_model(tmp_path):
    code = "from models import Place\ndef handle() -> Place: ..."
    report = describe(tmp_path, code, "handler.py", "handler:handle")
    assert (report["result_kind"], report["result_schema"]["$ref"]) == ("json", "#/$defs/Place")
    assert report["result_schema"]["$defs"]["Place"]["required"] == ["city"]


def test_the_arguments_have_a_schema_even_if_the_result_has_none(tmp_path):
    code = "def handle(x: int) -> not_installed.Result: ..."
    report = describe(tmp_path, code, "handler.py", "handler:handle")
    assert report["schema"]["required"] == ["x"]
    assert "not_installed" in report["result_error"]
