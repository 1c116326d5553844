"""Models that the tools import from another module."""

import dataclasses
import datetime
import enum
from decimal import Decimal
from typing import Literal

from pydantic import BaseModel, ConfigDict, Field, field_validator, model_validator
from typing_extensions import TypedDict


class Level(enum.Enum):
    LOW = "low"
    HIGH = "high"


class Priority(enum.IntEnum):
    NORMAL = 1
    URGENT = 2


@dataclasses.dataclass
class Place:
    city: str
    zip: str | None = None


class Line(BaseModel):
    sku: str = Field(pattern=r"^[A-Z]+-\d+$")
    count: int = Field(1, ge=1)
    price: Decimal


class Order(BaseModel):
    lines: list[Line] = Field(min_length=1)
    due: datetime.date | None = None


class Mail(BaseModel):
    model_config = ConfigDict(extra="forbid")
    sender: str = Field(alias="from")

    @field_validator("sender")
    @classmethod
    def has_domain(cls, sender):
        if "@" not in sender:
            raise ValueError("needs a domain")
        return sender.lower()


class Period(BaseModel):
    start: datetime.date
    end: datetime.date

    @model_validator(mode="after")
    def is_ordered(self):
        if self.end < self.start:
            raise ValueError("ends before it starts")
        return self


class Node(BaseModel):
    name: str
    children: list[Node] = []


class Cat(BaseModel):
    kind: Literal["cat"]
    lives: int = 9


class Dog(BaseModel):
    kind: Literal["dog"]
    tricks: list[str]


class Filter(TypedDict, total=False):
    owner: str
    since: datetime.date
