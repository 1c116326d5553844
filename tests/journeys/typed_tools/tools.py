"""Handlers in the styles of FastMCP's and FastAPI's users, each with arguments to try.

Each handler returns the `repr` of its arguments, so two frameworks can be compared.
"""

import datetime
import uuid
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal, Optional

from pydantic import Field, HttpUrl, PositiveInt
from shop_models import Cat, Dog, Filter, Level, Mail, Node, Order, Period, Place, Priority

#: Each handler, with the arguments to try.
CASES = {}
#: Tried for the first parameter of each handler, in addition to its own cases.
VALUES = [None, True, 0, 7, -1, 2.0, 2.5, "", "7", "true", "x", [], [1], ["a"], {}, {"a": 1}]
UUID = "12345678-1234-5678-1234-567812345678"
LINE = {"sku": "A-1", "price": "1.10"}


def tried(*cases):
    def add(handler):
        first = handler.__code__.co_varnames[0]
        CASES[handler] = [
            *cases,
            {},
            {**cases[0], "unknown": 1},
            *({**cases[0], first: value} for value in VALUES),
        ]
        return handler

    return add


@tried({"a": 1, "b": 2}, {"a": 1}, {"a": 10**30, "b": "2"})
def google_style(a: int, b: int):
    """Add two numbers.

    Args:
        a: The first number.
        b (int): The second number.
    """
    return repr(locals())


@tried({"ratio": 0.5}, {"ratio": "1e3"})
def numpy_style(ratio: float, digits: int = 2):
    """Round a ratio.

    Parameters
    ----------
    ratio : float
        The ratio.
    digits : int, optional
        Digits after the point.
    """
    return repr(locals())


@tried({"code": "1.10"}, {"code": "äöü"})
def sphinx_style(code: str):
    """Look up a code.

    :param code: The code.
    """
    return repr(locals())


@tried({"dry": False}, {"dry": "yes"}, {"dry": "off"})
async def coroutine(dry: bool = True):
    return repr(locals())


@tried({"x": 1})
def unannotated(x, scale=1):
    return repr(locals())


@tried({"value": {"deep": [1]}})
def anything(value: Any = None):
    return repr(locals())


@tried({"level": "high"}, {"level": "HIGH"})
def enum(level: Level = Level.LOW):
    return repr(locals())


@tried({"priority": 2}, {"priority": "2"}, {"priority": 3})
def int_enum(priority: Priority):
    return repr(locals())


@tried({"unit": "C"}, {"unit": "c"})
def literal(unit: Literal["C", "F", 0]):
    return repr(locals())


@tried({"day": "2030-01-02"}, {"day": "2030-02-30"}, {"day": "2030-01-02T00:00:00"})
def date(day: datetime.date):
    return repr(locals())


@tried({"at": "2030-01-02T03:04:05Z"}, {"at": "2030-01-02"}, {"at": "soon"}, {"every": "PT1H"})
def times(at: datetime.datetime | None = None, every: datetime.timedelta | None = None):
    return repr(locals())


@tried({"amount": "19.90"}, {"amount": 19.9}, {"amount": "1.234"}, {"amount": "NaN"})
def decimal(amount: Annotated[Decimal, Field(decimal_places=2)]):
    return repr(locals())


@tried({"id": UUID}, {"id": UUID.replace("-", "")}, {"id": UUID[:-1]})
def identifier(id: uuid.UUID):
    return repr(locals())


@tried({"url": "https://example.com/a", "to": "a/b.txt"}, {"url": "ftp://example.com"})
def url_and_path(url: HttpUrl, to: Path = Path("out")):
    return repr(locals())


@tried({"limit": 100}, {"limit": 101})
def field_default(limit: int = Field(10, ge=1, le=100, description="Rows")):
    return repr(locals())


@tried({"query": "abc"}, {"query": "ab"})
def field_required(query: str = Field(min_length=3), tags: list[str] = Field(default_factory=list)):  # noqa: B008
    return repr(locals())


@tried({"sku": "AB", "count": 2}, {"sku": "ab"}, {"sku": "AB", "count": 0})
def annotated(
    sku: Annotated[str, Field(pattern="^[A-Z]+$")],
    count: PositiveInt = 1,
    note: Annotated[str, "A remark"] = "",
):
    return repr(locals())


@tried({"limit": 3})
def optional(limit: Optional[int] = 5):  # noqa: UP045
    return repr(locals())


@tried({"key": "a"})
def union(key: int | str | list[int]):
    return repr(locals())


@tried({"items": [1, "a"], "options": {"a": None}}, {"items": [], "options": []})
def bare_collections(items: list, options: dict = {}):  # noqa: B006
    return repr(locals())


@tried({"rows": [{"a": [1, "2"]}]}, {"rows": [{"a": 1}]}, {"rows": '[{"a": [1]}]'})
def nested_collections(rows: list[dict[str, list[int]]]):
    return repr(locals())


@tried({"point": [1, "2"], "ids": [1, 1, 2]}, {"point": [1, 2, 3]})
def tuple_and_set(point: tuple[float, float], ids: set[int] = frozenset()):
    return repr(locals())


@tried({"data": "hello"}, {"data": "data:text/plain;base64,aGk="})
def optional_bytes(data: bytes | None = None, name: str = "file"):
    return repr(locals())


@tried({"place": {"city": "Oslo"}}, {"place": {"zip": "1"}}, {"city": "Oslo"})
def dataclass(place: Place):
    return repr(locals())


@tried(
    {"order": {"lines": [LINE], "due": "2030-01-02"}, "level": "low"},
    {"order": {"lines": [{**LINE, "count": 0}]}, "level": "low"},
    {"order": {"lines": []}, "level": "low"},
)
def nested_models(order: Order, level: Level):
    return repr(locals())


@tried(
    {"mail": {"from": "Ada@example.com"}},
    {"mail": {"sender": "ada@example.com"}},
    {"mail": {"from": "ada"}},
    {"mail": {"from": "ada@example.com", "cc": ""}},
)
def alias_and_validator(mail: Mail | None = None):
    return repr(locals())


@tried(
    {"period": {"start": "2030-01-01", "end": "2030-01-02"}, "owner": "ada"},
    {"period": {"start": "2030-01-02", "end": "2030-01-01"}, "owner": "ada"},
)
def model_validator(period: Period, *, owner: str):
    return repr(locals())


@tried({"trees": [{"name": "a", "children": [{"name": "b"}]}]}, {"trees": [{"children": []}]})
def recursive_model(trees: list[Node]):
    return repr(locals())


@tried(
    {"pet": {"kind": "cat"}, "name": "Tom"},
    {"pet": {"kind": "dog"}, "name": "Rex"},
    {"pet": {"kind": "dog", "tricks": []}, "name": "Rex"},
)
def tagged_union(pet: Annotated[Cat | Dog, Field(discriminator="kind")], name: str):
    return repr(locals())


@tried({"where": {"since": "2030-01-02"}}, {"where": {"since": "never"}})
def typed_dict(where: Filter | None = None, json: bool = False, model_name: str = ""):
    return repr(locals())
