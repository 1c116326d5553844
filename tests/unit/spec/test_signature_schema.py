"""The schemas that are read from a module's source, compared with pydantic's own."""

from __future__ import annotations

import ast

import pytest
from pydantic import TypeAdapter

from funker.spec.signature_schema import module_types

IMPORTS = """
from dataclasses import KW_ONLY, dataclass, field
from typing import Annotated, ClassVar, NotRequired, Required
from typing_extensions import TypedDict
from pydantic import AliasChoices, BaseModel, ConfigDict, Field, PrivateAttr
from pydantic.alias_generators import to_camel
"""


@pytest.mark.parametrize(
    "source",
    [
        "class M(BaseModel, extra='forbid'): a: int",
        "class M(BaseModel, frozen=True): a: int; b: int = 1",
        "class M(BaseModel): model_config = ConfigDict(extra='allow'); a: int",
        "class M(BaseModel): model_config: ConfigDict = {'extra': 'forbid'}; a: int",
        "class M(BaseModel): a: int; _cache: dict; _b: int = PrivateAttr(); c: ClassVar[int] = 1",
        "class M(BaseModel): a: str = Field(alias='from'); b: str = Field('', alias='to')",
        "class M(BaseModel): a: Annotated[str, Field(alias='from', default='')]",
        "class M(BaseModel): a: str = Field(alias='x', validation_alias=AliasChoices('y', 'z'))",
        "class M(BaseModel): a: str = Field(serialization_alias='x')",
        "class M(BaseModel): a: int = Field(..., ge=1); b: int = Field(default=...); c: int = ...",
        "class M(BaseModel): a: str = Field(pattern='^a$', max_length=3)",
        "class M(BaseModel): a: list[int] = Field(default_factory=list, min_length=1)",
        (
            "class B(BaseModel, alias_generator=to_camel, extra='forbid'): a_b: int\n"
            "class M(B): c_d: int; e_f: int = Field(alias='g')"
        ),
        "class B(BaseModel): a: int; b: int = 1\nclass M(B): a: int = 1; b: int",
        (
            "class B(TypedDict): _id: int; a: NotRequired[int]\n"
            "class M(B, total=False): b: int; c: Required[int]"
        ),
        "@dataclass\nclass M: a: int; _: KW_ONLY; b: list[int] = field(default_factory=list)",
    ],
)
def test_the_schema_of_a_class_is_that_of_pydantic(source):
    namespace: dict = {}
    exec(compile(IMPORTS + source, "handler.py", "exec", dont_inherit=True), namespace)
    expected = TypeAdapter(namespace["M"]).json_schema()
    del expected["title"]
    for field in expected["properties"].values():
        field.pop("title", None)
        field.pop("default", None)
    assert module_types(ast.parse(source), ["M"])["M"] == {"required": [], **expected}
