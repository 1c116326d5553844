"""Encodes the results of workflow steps, so that a replay returns the same value as the first run.

JSON values and bytes are encoded like a call's arguments. Anything else becomes typed JSON:

    {"version":1,"value":{"total":{"$type":"decimal","value":"9.90"}}}

Invariants:
- Dataclasses and pydantic models are restored from their attributes. `__init__`, `__post_init__`
  and validators don't run again, so they can't change the value.
- The only classes that a body can have instantiated by name are dataclasses, enums, and pydantic's
  models and URLs. Names are stable because the runtime imports a handler by its module name.
- A set is restored with its order. One that was stored up to release 0.3.0 has none.
- Plain JSON imports nothing, which is why imports are local. pydantic is never imported here.
"""

from __future__ import annotations

import json
import sys
from typing import Any

from funker.client.call_encoding import decode_value, encode_value
from funker.protocol.errors import FunkerError
from funker.protocol.messages import STEP_VALUE, media_type

FORMAT_VERSION = 1

#: The key that marks a JSON object as a typed value. A user's dict with it is stored as pairs.
_TAG = "$type"
_COLLECTIONS: dict[str, type] = {"tuple": tuple, "set": set, "frozenset": frozenset}
#: Attributes that `typing` and pydantic set, and that aren't stored as attributes.
_INTERNAL_ATTRIBUTES = frozenset(
    ("__orig_class__", "__pydantic_extra__", "__pydantic_fields_set__", "__pydantic_private__")
)
_ENCODE_HINT = (
    "Return JSON values, bytes, dates, times, decimals, UUIDs, sets, or instances of enums,"
    " dataclasses and pydantic models that are defined at the top level of a module."
)

Node = dict[str, Any]


class ValueCodecError(FunkerError):
    """Raised if a step's result can't be stored, or a stored result can't be restored."""


class _Unsupported(Exception):
    """Raised for a part of a value. The message continues "result.x is a T"."""


def encode(value: Any) -> tuple[str, bytes]:
    """Return a result's content type and body. Raises only `ValueCodecError`."""
    try:
        return encode_value(value)
    except (Exception, SystemExit):  # noqa: BLE001, S110 - `_dump` finds the part at fault
        pass
    try:
        tree = _dump(value, "result", set())
        body = json.dumps({"version": FORMAT_VERSION, "value": tree}, separators=(",", ":"))
        restored_tree = _dump(_load(json.loads(body)["value"]), "result", set())
    except ValueCodecError:
        raise
    except RecursionError:
        raise _refusal("result", value, " that is nested too deeply") from None
    except (Exception, SystemExit) as error:
        raise _refusal("result", value, f" that can't be restored ({_describe(error)})") from error
    if restored_tree != tree:
        raise _refusal("result", value, " that would change when it is restored")
    return STEP_VALUE, body.encode()


def decode(content_type: str, body: bytes) -> Any:
    """Return a stored result. Raises `ValueCodecError` if typed JSON can't be restored."""
    if media_type(content_type) != STEP_VALUE:
        return decode_value(content_type, body)
    try:
        document = json.loads(body)
        if (version := document["version"]) != FORMAT_VERSION:
            raise ValueCodecError(
                f"the result has format version {version}, but this runtime reads version"
                f" {FORMAT_VERSION}. Upgrade Funker and redeploy the function"
            )
        return _load(document["value"])
    except ValueCodecError:
        raise
    except (Exception, SystemExit) as error:
        raise ValueCodecError(
            f"the stored result is invalid ({_describe(error)}). Deploy the code that stored it,"
            " or submit a new job"
        ) from error


# Encoding


def _dump(value: Any, path: str, ancestors: set[int]) -> Any:
    """Return a value's JSON tree. `ancestors` has the ids of the values that contain it."""
    if id(value) in ancestors:
        raise _refusal(path, value, " that contains itself")
    ancestors.add(id(value))
    try:
        return _dump_by_type(value, path, ancestors)
    except (ValueCodecError, RecursionError):
        raise
    except _Unsupported as reason:
        raise _refusal(path, value, str(reason)) from None
    except (Exception, SystemExit) as error:
        raise _refusal(path, value, f" that raised {_describe(error)}") from error
    finally:
        ancestors.remove(id(value))


def _dump_by_type(value: Any, path: str, ancestors: set[int]) -> Any:
    # Types must match exactly, because a subclass would be restored as its base class.
    cls = type(value)
    if cls is float and not abs(value) < float("inf"):
        raise _Unsupported(f" that isn't finite ({value})")
    if value is None or cls in (str, int, float, bool):
        return value
    if cls in (list, tuple):
        items = [_dump(item, f"{path}[{index}]", ancestors) for index, item in enumerate(value)]
        return items if cls is list else _node("tuple", items)
    if isinstance(value, set | frozenset):
        kind = "set" if isinstance(value, set) else "frozenset"
        if cls is _COLLECTIONS[kind] or isinstance(value, _ordered_class(kind)):
            items = [_dump(item, f"list({path})[{i}]", ancestors) for i, item in enumerate(value)]
            return _node(kind, items) | {"is_ordered": True}
    if cls is dict:
        pairs = []
        for index, (key, item) in enumerate(value.items()):
            key_tree = _dump(key, f"list({path})[{index}]", ancestors)
            label = json.dumps(key, ensure_ascii=False) if type(key) is str else repr(key)
            pairs.append((key_tree, _dump(item, f"{path}[{label}]", ancestors)))
        is_plain = all(type(key) is str and key != _TAG for key in value)
        return dict(pairs) if is_plain else _node("dict", pairs)
    if kind := _class_kind(cls):
        return {_TAG: kind, "class": _dump_class(cls)} | _dump_object(kind, value, path, ancestors)
    return _dump_scalar(value)


def _dump_scalar(value: Any) -> Node:
    import base64
    import datetime
    import decimal
    import uuid

    cls = type(value)
    if cls in (bytes, bytearray):
        return _node(cls.__name__, base64.b64encode(value).decode())
    if cls in (datetime.date, decimal.Decimal, uuid.UUID):
        return _node(cls.__name__.lower(), str(value))
    if cls is datetime.timedelta:
        units = ("days", "seconds", "microseconds")
        return _node("timedelta", {unit: getattr(value, unit) for unit in units})
    if cls in (datetime.datetime, datetime.time):
        return _dump_time(value)
    if cls.__module__.startswith("pydantic") and "Secret" in cls.__name__:
        raise _Unsupported(", which would be stored in plain text")
    raise _Unsupported("")


def _dump_time(value: Any) -> Node:
    import datetime
    import zoneinfo

    node = _node(type(value).__name__, value.isoformat())
    zone = value.tzinfo
    if isinstance(zone, zoneinfo.ZoneInfo) and zone.key:
        node["zone"] = zone.key
    elif zone is not None and zone.utcoffset(None) is None:
        raise _Unsupported(" whose time zone is neither a fixed offset nor a named ZoneInfo")
    elif isinstance(zone, datetime.timezone):
        name = zone.tzname(None)
        if name != datetime.timezone(zone.utcoffset(None)).tzname(None):
            node["offset_name"] = name
    if value.fold:
        node["fold"] = value.fold
    return node


def _dump_object(kind: str, value: Any, path: str, ancestors: set[int]) -> Node:
    """Return the contents of an enum member, a URL, a dataclass or a model."""
    import enum

    cls = type(value)
    if kind == "url":
        if str(cls(str(value))) != str(value):
            raise _Unsupported(" that would change when it is parsed again")
        return {"value": str(value)}
    if kind == "enum":
        if isinstance(value, enum.Flag):  # a combination of flags has no member name
            return {"value": value.value}
        if cls.__members__.get(value.name) is not value:
            raise _Unsupported(" that isn't a declared member")
        return {"value": value.name}
    if any(not base.__flags__ & (1 << 9) for base in cls.__mro__[:-1]):  # Py_TPFLAGS_HEAPTYPE
        raise _Unsupported(" that inherits from a built-in type")

    def dump_attributes(attributes: Node) -> Node:
        return {name: _dump(item, f"{path}.{name}", ancestors) for name, item in attributes.items()}

    state, names = _get_state(value), _fields(kind, cls)
    parts: Node = {
        "fields": dump_attributes({name: state[name] for name in names if name in state}),
        "unset": [name for name in names if name not in state],
        "attributes": dump_attributes({name: state[name] for name in state if name not in names}),
    }
    if kind == "model":
        parts["extra"] = dump_attributes(value.__pydantic_extra__ or {})
        parts["private"] = dump_attributes(value.__pydantic_private__ or {})
        parts["fields_set"] = sorted(value.__pydantic_fields_set__)
    return {key: part for key, part in parts.items() if part}


def _get_state(value: Any) -> Node:
    """Return an object's `__dict__` and slots, bypassing its properties and serializers."""
    state: Any = object.__getstate__(value)
    attributes, slots = state if isinstance(state, tuple) else (state, {})
    merged = (attributes or {}) | slots
    return {name: item for name, item in merged.items() if name not in _INTERNAL_ATTRIBUTES}


def _dump_class(cls: Any) -> Any:
    """Return `module:qualname`, or the origin and arguments of a type like `Page[list[Item]]`."""
    import types
    import typing

    if cls is None or cls is types.NoneType:
        return None
    generic = getattr(cls, "__pydantic_generic_metadata__", {})
    if origin := typing.get_origin(cls) or generic.get("origin"):
        arguments = [_dump_class(argument) for argument in typing.get_args(cls) or generic["args"]]
        if origin in (typing.Union, types.UnionType):
            return {"union": arguments}
        return {"origin": _dump_class(origin), "arguments": arguments}
    if not isinstance(cls, type):
        raise _Unsupported(f" with the type argument {cls!r}, which isn't a class")
    if "<locals>" in cls.__qualname__:
        raise _Unsupported(f", and {cls.__name__} is defined inside a function")
    name = f"{cls.__module__}:{cls.__qualname__}"
    try:
        is_importable = _load_class(name) is cls
    except ValueCodecError:
        is_importable = False
    if not is_importable:
        raise _Unsupported(f", and {cls.__name__} can't be imported as {name}")
    return name


def _node(kind: str, value: Any) -> Node:
    return {_TAG: kind, "value": value}


def _refusal(path: str, value: Any, reason: str) -> ValueCodecError:
    name = _type_name(type(value))
    article = "an" if name[0] in "aeio" else "a"
    return ValueCodecError(f"{path} is {article} {name}{reason}", hint=_ENCODE_HINT)


# Decoding


def _load(node: Any) -> Any:
    if isinstance(node, list):
        return [_load(item) for item in node]
    if not isinstance(node, dict):
        return node
    if _TAG not in node:
        return {key: _load(item) for key, item in node.items()}
    kind = node[_TAG]
    if kind == "dict":
        return dict(_load(node["value"]))
    if kind in _COLLECTIONS:
        collection = _ordered_class(kind) if node.get("is_ordered") else _COLLECTIONS[kind]
        return collection(_load(node["value"]))
    if "class" not in node:
        return _load_scalar(kind, node)
    cls = _load_class(node["class"])
    if not kind or _class_kind(cls) != kind:
        raise _incompatible(f"{node['class']} isn't the stored kind of class ({kind})")
    if kind == "url":
        return cls(node["value"])
    if kind == "enum":
        member = node["value"]
        try:
            return cls[member] if isinstance(member, str) else cls(member)
        except (KeyError, ValueError):
            raise _incompatible(f"{_type_name(cls)} has no member {member!r}") from None
    return _load_object(kind, cls, node)


def _load_scalar(kind: str, node: Node) -> Any:
    import base64
    import datetime
    import decimal
    import uuid

    parsers: dict[str, Any] = {
        "bytes": base64.b64decode,
        "bytearray": lambda text: bytearray(base64.b64decode(text)),
        "date": datetime.date.fromisoformat,
        "datetime": datetime.datetime.fromisoformat,
        "decimal": decimal.Decimal,
        "time": datetime.time.fromisoformat,
        "timedelta": lambda units: datetime.timedelta(**units),
        "uuid": uuid.UUID,
    }
    value = parsers[kind](node["value"])
    if "zone" in node:
        import zoneinfo

        value = value.replace(tzinfo=zoneinfo.ZoneInfo(node["zone"]))
    if "offset_name" in node:
        value = value.replace(tzinfo=datetime.timezone(value.utcoffset(), node["offset_name"]))
    return value.replace(fold=node["fold"]) if "fold" in node else value


def _load_object(kind: str, cls: Any, node: Node) -> Any:
    """Build a dataclass or a model from stored attributes and the class's current fields."""
    import types

    def load_part(key: str) -> Node:
        return {name: _load(item) for name, item in node.get(key, {}).items()}

    state, extra = load_part("attributes"), load_part("extra")
    for name, field in _fields(kind, cls).items():
        # Only current fields are loaded, because a removed field's class may be gone too.
        if name in node.get("fields", {}):
            state[name] = _load(node["fields"][name])
        elif name in extra:
            state[name] = extra.pop(name)
        elif name not in state and name not in node.get("unset", ()):
            state[name] = _default(kind, cls, name, field, state)
    if kind == "model":
        state |= _model_internals(cls, node, extra, load_part("private"))
    instance = object.__new__(cls)
    for name, item in state.items():
        descriptor = next((vars(base)[name] for base in cls.__mro__ if name in vars(base)), None)
        if isinstance(descriptor, types.MemberDescriptorType):  # a slot
            descriptor.__set__(instance, item)
        elif hasattr(instance, "__dict__"):
            vars(instance)[name] = item
    return instance


def _default(kind: str, cls: type, name: str, field: Any, state: Node) -> Any:
    """Return the default of a field that was added after the result was stored."""
    import dataclasses

    if kind == "dataclass":
        if field.default is not dataclasses.MISSING:
            return field.default
        if field.default_factory is not dataclasses.MISSING:
            return field.default_factory()
    elif getattr(field, "default_factory_takes_validated_data", False):
        return field.default_factory(state)
    elif not field.is_required():
        return field.get_default(call_default_factory=True)
    raise ValueCodecError(
        f"the stored {_type_name(cls)} has no value for the new field {name!r}."
        " Give the field a default and redeploy, or submit a new job"
    )


def _model_internals(cls: Any, node: Node, extra: Node, private: Node) -> Node:
    """Return the attributes in which pydantic keeps a model's state other than its fields."""
    undefined = sys.modules["pydantic_core"].PydanticUndefined
    for name, attribute in cls.__private_attributes__.items():
        if name not in private:
            factory = attribute.default_factory
            if (default := factory() if factory else attribute.get_default()) is not undefined:
                private[name] = default
    fields_set = set(node.get("fields_set", ())) & {*cls.model_fields, *extra}
    has_extra = extra or cls.model_config.get("extra") == "allow"
    has_private = private or cls.__private_attributes__
    internals = {
        "__pydantic_fields_set__": fields_set,
        "__pydantic_extra__": extra if has_extra else None,
        "__pydantic_private__": private if has_private else None,
    }
    if cls.__pydantic_root_model__:  # its class has None in place of these slots
        return {name: item for name, item in internals.items() if item is not None}
    return internals


def _load_class(reference: Any) -> Any:
    import functools
    import importlib
    import typing

    if reference is None:
        return None
    if isinstance(reference, dict):
        if "union" in reference:
            return typing.Union[tuple(map(_load_class, reference["union"]))]  # noqa: UP007
        return _load_class(reference["origin"])[tuple(map(_load_class, reference["arguments"]))]
    module, _, qualname = reference.partition(":")
    try:
        cls = functools.reduce(getattr, qualname.split("."), importlib.import_module(module))
    except (Exception, SystemExit) as error:
        raise _incompatible(f"{reference} can't be imported ({_describe(error)})") from error
    if not isinstance(typing.cast("object", cls), type):
        raise _incompatible(f"{reference} isn't a class")
    return cls


def _incompatible(problem: str) -> ValueCodecError:
    return ValueCodecError(f"{problem}. Restore it and redeploy, or submit a new job")


# Shared by both directions


def _ordered_class(kind: str) -> type:
    from funker_runtime.sdk.ordered_sets import OrderedFrozenSet, OrderedSet

    return OrderedSet if kind == "set" else OrderedFrozenSet


def _class_kind(cls: type) -> str:
    """Return the tag of a class that is stored by name, or "" for any other class."""
    # A class can't inherit from a module that hasn't been imported.
    for kind, module, name in (
        ("enum", "enum", "Enum"),
        ("model", "pydantic.main", "BaseModel"),
        ("url", "pydantic.networks", "AnyUrl"),
    ):
        base = getattr(sys.modules.get(module), name, None)
        if isinstance(base, type) and issubclass(cls, base):
            return kind
    return "dataclass" if hasattr(cls, "__dataclass_fields__") else ""


def _fields(kind: str, cls: Any) -> dict[str, Any]:
    import dataclasses

    if kind == "model":
        return dict(cls.model_fields)
    return {field.name: field for field in dataclasses.fields(cls)}


def _type_name(cls: type) -> str:
    return f"{cls.__module__}.{cls.__qualname__}".removeprefix("builtins.")


def _describe(error: BaseException) -> str:
    import traceback  # unlike `str`, it handles a `__str__` that raises

    description = traceback.TracebackException.from_exception(error)
    description.__notes__ = None  # they would follow the message, and `json` adds some since 3.14
    return [*description.format_exception_only()][-1].strip()
