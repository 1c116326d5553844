"""Encodes the results of workflow steps, so that a replay returns the same value as the first run.

Steps use the encoding of calls (`funker.util.typed_json`), and add instances of classes to it. A
result that isn't plain JSON or bytes has its types in the body, where their size has no limit:

    {"version":2,"value":{"total":"9.90"},"types":[[1,0,["decimal"]]]}

Invariants:
- Dataclasses and pydantic models are restored from their attributes. `__init__`, `__post_init__`
  and validators don't run again, so they can't change the value.
- The only classes that a body can have instantiated by name are dataclasses, enums, and pydantic's
  models and URLs. Names are stable because the runtime imports a handler by its module name.
- A set is restored with its order. One that was stored up to release 0.3.0 has none.
- Plain JSON imports nothing further, which is why imports are local. pydantic is never imported.
"""

from __future__ import annotations

import json
import sys
from typing import Any

from funker.protocol.errors import FunkerError
from funker.protocol.messages import BYTES, JSON, STEP_VALUE, media_type
from funker.protocol.values import decode_value, plain_json
from funker.util.typed_json import Splitter, Unsupported, join

FORMAT_VERSION = 2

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


def encode(value: Any) -> tuple[str, bytes]:
    """Return a result's content type and body. Raises only `ValueCodecError`."""
    if type(value) in (bytes, memoryview):
        return BYTES, bytes(value)
    try:
        if (body := plain_json(value)) is not None:
            return JSON, body
        return STEP_VALUE, _encode_typed(value)
    except ValueCodecError:
        raise
    except RecursionError:
        raise _refusal("result", value, " that is nested too deeply, or contains itself") from None
    except (Exception, SystemExit) as error:
        raise _refusal("result", value, f" that raised {_describe(error)}") from error


def decode(content_type: str, body: bytes) -> Any:
    """Return a stored result. Raises `ValueCodecError` if typed JSON can't be restored."""
    if media_type(content_type) != STEP_VALUE:
        return decode_value(content_type, body)
    try:
        document = json.loads(body)
        if (version := document["version"]) not in (1, FORMAT_VERSION):
            raise ValueCodecError(
                f"the result has format version {version}, but this runtime reads version"
                f" {FORMAT_VERSION}. Upgrade Funker and redeploy the function"
            )
        if version == 1:
            return _load(_from_version_1(document["value"]))
        classes = {"tuple": tuple, "instance": _Stored, **_ordered_classes()}
        return _load(join(document["value"], document["types"], classes))
    except ValueCodecError:
        raise
    except (Exception, SystemExit) as error:
        raise ValueCodecError(
            f"the stored result is invalid ({_describe(error)}). Deploy the code that stored it,"
            " or submit a new job"
        ) from error


# Encoding


class _Instance(dict[str, Any]):
    """Describes an instance of a class. It adds nothing to the path in an error."""


class _Attributes(dict[str, Any]):
    """Attributes by name."""


class _StepSplitter(Splitter):
    def in_order(self, items: Any) -> list[Any]:
        return [*items]

    def substitute(self, value: Any) -> tuple[str, Any] | None:
        cls = type(value)
        if kind := _class_kind(cls):
            try:
                name = _dump_class(cls)
                return "instance", _Instance({"$type": kind, "class": name, **_dump(kind, value)})
            except Unsupported as error:
                raise Unsupported(value, error.reason) from None
        if cls.__module__.startswith("pydantic") and "Secret" in cls.__name__:
            raise Unsupported(value, ", which would be stored in plain text")
        zone = getattr(value, "tzinfo", None)
        if zone is not None and zone.utcoffset(None) is None and not getattr(zone, "key", ""):
            raise Unsupported(
                value, " whose time zone is neither a fixed offset nor a named ZoneInfo"
            )
        return None


def _encode_typed(value: Any) -> bytes:
    def body_of(value: Any) -> bytes:
        splitter = _StepSplitter()
        fields = {
            "version": FORMAT_VERSION,
            "value": splitter.split(value),
            "types": splitter.types,
        }
        return json.dumps(fields, separators=(",", ":")).encode()

    try:
        body = body_of(value)
    except Unsupported as error:
        raise _refusal(_path(error), error.value, error.reason) from None
    if body_of(decode(STEP_VALUE, body)) != body:
        raise _refusal("result", value, " that would change when it is restored")
    return body


def _path(error: Unsupported) -> str:
    path = "result"
    for container, key in error.path:
        if isinstance(container, _Attributes):
            path += f".{key}"
        elif not isinstance(container, _Instance):
            path += f"[{json.dumps(key, ensure_ascii=False) if type(key) is str else repr(key)}]"
    return path


def _dump(kind: str, value: Any) -> Node:
    """Return the contents of an enum member, a URL, a dataclass or a model."""
    import enum

    cls = type(value)
    if kind == "url":
        if str(cls(str(value))) != str(value):
            raise Unsupported(value, " that would change when it is parsed again")
        return {"value": str(value)}
    if kind == "enum":
        if isinstance(value, enum.Flag):  # a combination of flags has no member name
            return {"value": value.value}
        if cls.__members__.get(value.name) is not value:
            raise Unsupported(value, " that isn't a declared member")
        return {"value": value.name}
    if any(not base.__flags__ & (1 << 9) for base in cls.__mro__[:-1]):  # Py_TPFLAGS_HEAPTYPE
        raise Unsupported(value, " that inherits from a built-in type")
    state, names = _get_state(value), _fields(kind, cls)
    parts: Node = {
        "fields": _Attributes({name: state[name] for name in names if name in state}),
        "unset": [name for name in names if name not in state],
        "attributes": _Attributes({name: state[name] for name in state if name not in names}),
    }
    if kind == "model":
        parts["extra"] = _Attributes(value.__pydantic_extra__ or {})
        parts["private"] = _Attributes(value.__pydantic_private__ or {})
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
        raise Unsupported(cls, f" with the type argument {cls!r}, which isn't a class")
    if "<locals>" in cls.__qualname__:
        raise Unsupported(cls, f", and {cls.__name__} is defined inside a function")
    name = f"{cls.__module__}:{cls.__qualname__}"
    try:
        is_importable = _load_class(name) is cls
    except ValueCodecError:
        is_importable = False
    if not is_importable:
        raise Unsupported(cls, f", and {cls.__name__} can't be imported as {name}")
    return name


def _refusal(path: str, value: Any, reason: str) -> ValueCodecError:
    name = _type_name(type(value))
    article = "an" if name[0] in "aeio" else "a"
    return ValueCodecError(f"{path} is {article} {name}{reason}", hint=_ENCODE_HINT)


# Decoding


class _Stored:
    """An instance that isn't built yet, because its container may be a field that is gone."""

    def __init__(self, node: Node) -> None:
        self.node = node


def _load(value: Any) -> Any:
    """Build the instances within a value."""
    if isinstance(value, dict):
        return {_load(key): _load(item) for key, item in value.items()}
    if isinstance(value, list | tuple | set | frozenset):
        return type(value)(map(_load, value))
    if not isinstance(value, _Stored):
        return value
    node = value.node
    kind = node["$type"]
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


def _from_version_1(node: Any) -> Any:
    """Read a result of releases up to 0.4.0, in which an object with `$type` is a typed value."""
    import base64
    import datetime

    from funker.util import standard_types

    def members(nodes: Node) -> Node:
        return {name: _from_version_1(item) for name, item in nodes.items()}

    if not isinstance(node, dict):
        return [*map(_from_version_1, node)] if isinstance(node, list) else node
    if (kind := node.get("$type")) is None:
        return members(node)
    if "class" in node:
        parts = node.keys() & {"fields", "attributes", "extra", "private"}
        return _Stored(node | {part: members(node[part]) for part in parts})
    value = _from_version_1(node["value"])
    classes = {"dict": dict, "tuple": tuple, "set": set, "frozenset": frozenset}
    if kind in classes:
        return (_ordered_classes() if node.get("is_ordered") else classes)[kind](value)
    if kind in ("bytes", "bytearray"):
        return (bytes if kind == "bytes" else bytearray)(base64.b64decode(value))
    if kind == "timedelta":
        return datetime.timedelta(**value)
    if kind in ("datetime", "time"):
        kind = f"{kind}|{node.get('fold', 0)}|{node.get('zone', '')}|{node.get('offset_name', '')}"
    return standard_types.from_text(kind, value)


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


def _ordered_classes() -> dict[str, Any]:
    from funker_runtime.sdk.ordered_sets import OrderedFrozenSet, OrderedSet

    return {"set": OrderedSet, "frozenset": OrderedFrozenSet}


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
