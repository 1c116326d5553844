"""The values with which the tests of this directory try each place that reads input."""

from __future__ import annotations

import json

#: More levels than Python's recursion limit and the C stack of its JSON parser allow.
DEPTH = 20_000

#: Values for flags, variables and fields. Each fits into one argument of a command line.
TEXTS = {
    "empty": "",
    "not UTF-8": "Jos\udce9",  # as Python decodes the Latin-1 byte
    "huge": "a" * 100_000,
    "huge number": "9" * 5000,  # more digits than `int` accepts
    "large number": "9" * 30,
    "deep": "[" * DEPTH + "]" * DEPTH,
    "self-expanding": "${A:-" * 2000 + "%s{0}{{.}}" + "}" * 2000,
}
#: Only files and requests can contain it: the kernel ends arguments and variables there.
NUL = "a\0b"


def _doubling_aliases() -> bytes:
    lines = ["x-0: &a0 [a, a]", *(f"x-{n}: &a{n} [*a{n - 1}, *a{n - 1}]" for n in range(1, 60))]
    return "\n".join([*lines, "functions: {}"]).encode()


def _doubling_variables() -> bytes:
    return "\n".join(["A0=a", *(f"A{n}=${{A{n - 1}}}${{A{n - 1}}}" for n in range(1, 60))]).encode()


#: Contents of files, standard input and request bodies.
CONTENTS = {
    **{name: text.encode(errors="surrogateescape") for name, text in TEXTS.items()},
    "NUL": NUL.encode(),
    "variable with NUL": f"A={NUL}".encode(),
    "huge variable": b"A=" + b"a" * 500_000,
    "self-expanding variable": f"A={TEXTS['self-expanding']}".encode(),
    "lone surrogate": json.dumps({"x": TEXTS["not UTF-8"]}).encode(),
    "deep object": b'{"x":' * DEPTH + b"1" + b"}" * DEPTH,
    # Parsers accept it, but code that is deeper in the stack or recurses per level may not.
    "barely parsable": b'{"x":' + b"[" * 900 + b"]" * 900 + b"}",
    "doubling aliases": _doubling_aliases(),
    "recursive alias": b"functions: &a {f: *a}",
    "doubling variables": _doubling_variables(),
}
#: The `CONTENTS` that an env file reads as the name of a variable to take from the environment.
NAMES_WITHOUT_A_VALUE = (
    "huge",
    "huge number",
    "large number",
    "deep",
)
