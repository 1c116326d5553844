"""Parses the values of flags, labels and files: names, durations, sizes and key-value pairs.

The syntax is Docker's: any value that `docker service create` accepts works here too. Invalid
values raise `SpecError` with the field name and an example of the correct syntax.
"""

from __future__ import annotations

import csv
import math
import re
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from funker.protocol.errors import FunkerError
from funker.util.elision import elide_middle

if TYPE_CHECKING:
    from ipaddress import IPv4Network, IPv6Network

#: A function's name is a DNS label, which has at most 63 octets.
MAX_NAME_CHARS = 63
#: Seconds in a year. The limits below catch mistakes such as a Unix timestamp used as a duration.
YEAR_S = 365.25 * 86400
#: Longest delay before a job or the next scheduled run.
MAX_WAIT_S = 50 * YEAR_S
#: Longest time until a key, invitation or environment expires.
MAX_TTL_S = 1000 * YEAR_S

#: Python's default for `sys.set_int_max_str_digits`.
_MAX_DIGITS = 4300

#: Matches a valid function name.
_NAME = re.compile(r"[a-z0-9](?:[-_]*[a-z0-9])*")
#: A pattern of function names. A colon selects a built-in function's scope: `funker.fleet:deploy`.
_PATTERN = re.compile(
    r"[A-Za-z0-9_.*?-]+(?::[a-z_]+(?::[A-Za-z0-9_*?-]+)?)?|funker\.signal:[A-Za-z0-9_.*?-]+"
)
_DURATION_PART = re.compile(r"(\d+(?:\.\d+)?|\.\d+)(d|h|ms|m|s|us|µs|ns)")
_SECONDS_PER_UNIT = {
    "d": 86400.0,
    "h": 3600.0,
    "m": 60.0,
    "s": 1.0,
    "ms": 1e-3,
    "us": 1e-6,
    "µs": 1e-6,
    "ns": 1e-9,
}
#: Range of supported Unix times. One day inside the range of `datetime` at each end, so that the
#: bounds are valid in every time zone.
_MIN_TIMESTAMP = datetime(1, 1, 2, tzinfo=UTC).timestamp()
_MAX_TIMESTAMP = datetime(9999, 12, 30, tzinfo=UTC).timestamp()
#: Matches a size such as `512m` or `1.5GiB`. Captures the number and the unit's letter.
_SIZE = re.compile(r"(\d+(?:\.\d+)?)\s*(?:([kmgtp])i?)?b?", re.IGNORECASE)
#: Matches a swarm placement constraint, such as `node.role==worker`.
_CONSTRAINT = re.compile(r"\s*[A-Za-z_][\w.\-]*\s*(?:==|!=)\s*[A-Za-z0-9:\-_\s.*()?+\[\]\\^$|/]+")


class SpecError(FunkerError):
    """Raised when a setting is invalid.

    `field` is the setting's name as users write it: `timeout`, `secret`, `limit-memory`.
    """

    exit_code = 2

    def __init__(self, field: str, problem: str, *, hint: str = "") -> None:
        problem = elide_middle(problem)  # it may quote a huge value
        super().__init__(f"{elide_middle(field)}: {problem}", hint=hint)
        self.field = field
        self.problem = problem


def check_name(name: str) -> str:
    """Validate and return a function name, which is also its service, DNS and image name.

    Raises `SpecError`, with a similar valid name as a suggestion.
    """
    if len(name) <= MAX_NAME_CHARS and _NAME.fullmatch(name):
        return name
    if not name:
        raise SpecError("name", "a function needs a name", hint="Give a name like `add`.")
    if len(name) > MAX_NAME_CHARS:
        problem = f'"{name}" has {len(name)} characters; at most {MAX_NAME_CHARS} are allowed'
    else:
        problem = f'"{name}" can\'t be the name of a function'
    suggestion = similar_name(name)
    rule = "Use lower-case letters, digits, - and _; begin and end with a letter or digit"
    hint = f"{rule}, like `{suggestion}`." if suggestion else f"{rule}."
    raise SpecError("name", problem, hint=hint)


def similar_name(text: str) -> str:
    """Return a valid function name that resembles the text, or "" if there is none."""
    return re.sub(r"[^a-z0-9_-]+", "-", text.lower())[:MAX_NAME_CHARS].strip("-_")


def as_texts(value: object, *, field: str) -> list[str]:
    """Return one text, or a list of texts, as a list. Raises `SpecError` for anything else."""
    items = [*value] if isinstance(value, Iterable) and not isinstance(value, str) else [value]
    if not all(isinstance(item, str) for item in items):
        raise SpecError(field, "expected a text or a list of texts", hint="Write it like `[a, b]`.")
    return [str(item) for item in items]


def parse_patterns(patterns: str | Iterable[str], *, field: str) -> tuple[str, ...]:
    """Parse comma-separated patterns of function names, such as `add,shop_*`."""
    texts = as_texts(patterns, field=field)
    parsed = [word.strip() for text in texts for word in text.split(",") if word.strip()]
    for pattern in parsed:
        if not _PATTERN.fullmatch(pattern):
            raise SpecError(
                field,
                f'"{pattern}" can\'t be a pattern of function names',
                hint="Write names; * stands for any characters: `add,shop_*`.",
            )
    return tuple(dict.fromkeys(parsed))


def parse_duration(text: str | float, *, field: str = "duration", max_s: float = math.inf) -> float:
    """Parse `90`, `1.5`, `500ms`, `1m30s`, `2h` or `30d` into seconds. Plain numbers are seconds.

    Raises `SpecError` if the text is invalid or the duration exceeds `max_s`.
    """
    if (seconds := _duration(text, field)) <= max_s:
        return seconds
    raise SpecError(
        field,
        f"{text} is {seconds / YEAR_S:,.0f} years",
        hint="Write a duration, not a time. Plain numbers are seconds; 500 milliseconds are "
        "`500ms`.",
    )


def _duration(text: str | float, field: str) -> float:
    if isinstance(text, int | float) and not isinstance(text, bool):
        return _finite(float(text), text, field)
    stripped = str(text).strip()
    if re.fullmatch(r"\d+(?:\.\d+)?|\.\d+", stripped):
        return _finite(float(stripped), stripped, field)
    parts = _DURATION_PART.findall(stripped)
    if not parts or "".join(number + unit for number, unit in parts) != stripped:
        raise SpecError(
            field,
            f'"{stripped}" isn\'t a duration',
            hint="Write seconds (`90`) or numbers with units, like `500ms`, `1m30s` or `30d`.",
        )
    return _finite(
        sum(float(number) * _SECONDS_PER_UNIT[unit] for number, unit in parts), stripped, field
    )


def parse_positive_duration(text: str | float, *, field: str) -> float:
    seconds = parse_duration(text, field=field)
    if not seconds:
        raise SpecError(field, "must be more than zero", hint="Write it like `500ms`.")
    return seconds


def utc_datetime(seconds: float) -> datetime:
    """Convert a Unix time to a UTC datetime, clamped to the supported range of dates."""
    return datetime.fromtimestamp(min(max(_MIN_TIMESTAMP, seconds), _MAX_TIMESTAMP), UTC)


def rfc3339(moment: datetime, timespec: str = "auto") -> str:
    """Format a time as RFC 3339 in UTC. `timespec` is passed to `datetime.isoformat`."""
    return moment.astimezone(UTC).isoformat(timespec=timespec).replace("+00:00", "Z")


def parse_address(text: str, *, field: str) -> tuple[str, int]:
    """Parse `127.0.0.1:8080` into host and port. For a bare `8080`, the host is empty."""
    host, _, port = text.strip().rpartition(":")
    if not is_port(port):
        raise SpecError(
            field, f'"{text}" isn\'t an address', hint="Write `8080` or `127.0.0.1:8080`."
        )
    return host.strip("[]"), int(port)


def parse_networks(text: str, *, field: str) -> list[IPv4Network | IPv6Network]:
    """Parse CIDR ranges and single IP addresses, such as `192.0.2.7,10.1.0.0/16`."""
    from ipaddress import ip_network  # imported lazily, because few commands need it

    try:
        return [ip_network(word) for word in text.replace(",", " ").split()]
    except ValueError as error:
        hint = "Write addresses or networks, like `192.0.2.7,10.1.0.0/16`."
        raise SpecError(field, str(error), hint=hint) from None


def is_whole_number(text: str) -> bool:
    """Whether the text consists of ASCII digits, and not of more than `int` accepts."""
    return text.isascii() and text.isdecimal() and len(text) <= _MAX_DIGITS


def parse_count(text: str, *, field: str) -> int:
    if not is_whole_number(text) or not int(text):
        raise SpecError(field, f'"{text}" isn\'t a number above 0', hint="Write it like `1000`.")
    return int(text)


def parse_port(text: str, *, field: str) -> int:
    if not is_port(text):
        raise SpecError(field, f'"{text}" isn\'t a port', hint="Write a number like `8080`.")
    return int(text)


def is_port(text: str) -> bool:
    return bool(re.fullmatch(r"\d{1,5}", text, re.ASCII)) and 0 < int(text) < 65536


def parse_size(text: str | int, *, field: str = "size") -> int:
    """Parse `512`, `64m`, `1.5g`, `40Mi` or `100KiB` into bytes. Units are powers of 1024."""
    stripped = str(text).strip()
    match = _SIZE.fullmatch(stripped)
    if match is None or isinstance(text, bool):
        raise SpecError(
            field,
            f'"{stripped}" isn\'t a size',
            hint="Write bytes or a number with a unit, like `64m` or `1.5g`.",
        )
    number, unit = match.groups()
    size = float(number) * 1024.0 ** " kmgtp".index((unit or " ").lower())
    if math.isinf(size):
        raise SpecError(field, f'"{stripped}" is too large', hint="Write it like `64m` or `1.5g`.")
    return int(size)


def parse_capabilities(items: Iterable[str]) -> tuple[str, ...]:
    """Normalize `NET_RAW` or `cap_net_raw` to `CAP_NET_RAW`. `ALL` gets no prefix."""
    names = []
    for item in as_texts(items, field="cap-add"):
        name = item.upper().removeprefix("CAP_")
        if not re.fullmatch(r"[A-Z_]+", name):
            raise SpecError(
                "cap-add", f'"{item}" isn\'t a capability', hint="Write it like `NET_RAW`."
            )
        names.append(name if name == "ALL" else f"CAP_{name}")
    return tuple(dict.fromkeys(names))


def parse_entries(field: str, text: str) -> list[tuple[str, str]]:
    """Split `key=value,key=value`. Values with commas need quotes."""
    try:
        row = next(csv.reader([text], strict=True))
    except (csv.Error, StopIteration) as exc:
        raise SpecError(field, f'can\'t read "{text}": {exc or "it is empty"}') from exc
    entries = [entry.strip().partition("=") for entry in row if entry.strip()]
    return [(key.strip().lower(), value) for key, _, value in entries]


def parse_pair(text: str, *, field: str) -> tuple[str, str]:
    """Split `name=value` at the first `=`."""
    name, sign, value = text.partition("=")
    if not name.strip() or not sign:
        raise SpecError(field, f'"{text}" isn\'t NAME=VALUE', hint=f"Write `--{field} NAME=VALUE`.")
    return name.strip(), value


def check_constraint(text: str) -> str:
    """Validate a placement constraint, and return it without extra spaces."""
    if not _CONSTRAINT.fullmatch(text):
        raise SpecError(
            "constraint",
            f'"{text}" isn\'t a placement constraint',
            hint="Write it like `node.labels.disk==ssd`, with == or !=.",
        )
    return re.sub(r"\s*(==|!=)\s*", r"\1", text.strip())


def _finite(value: float, text: str | float, field: str) -> float:
    if 0 <= value < float("inf"):
        return value
    raise SpecError(field, f"{text} isn't a duration", hint="Give zero or more seconds.")
