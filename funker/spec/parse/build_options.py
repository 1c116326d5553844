"""The options of a build, and parsers for its arguments and secrets. Pure."""

from __future__ import annotations

import csv
import io
import os
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from funker.spec.parse.unset_variables import problem_of
from funker.spec.parse.values import SpecError, as_texts, parse_entries

#: The two settings that are lists of named items.
ARGS_FIELD = "build_args"
SECRETS_FIELD = "build_secrets"
#: The fields that only apply to the build of a Dockerfile.
DOCKERFILE_FIELDS = ("dockerfile", ARGS_FIELD, "target", SECRETS_FIELD)
#: The settings that have no meaning for an existing image.
SOURCE_FIELDS = (*DOCKERFILE_FIELDS, "build_command", "runtime", "command")
#: Starts a path that is relative to the function's source, not to the current directory.
IN_SOURCE = "source://"
#: The build argument that names the runtime image.
BASE_ARGUMENT = "FUNKER_BASE"
#: Matches the predefined build arguments that only say how to reach the network.
PROXY_ARGUMENT = re.compile(r"(https?|ftp|no|all)_proxy", re.IGNORECASE)

_SYNTAX_HINT = "Write it like `id=token,src=./token` or `id=token,env=TOKEN`."
_is_secret_id = re.compile(r"[\w.][\w.-]*", re.ASCII).fullmatch
_is_stage = re.compile(r"[a-z][\w.-]*", re.ASCII | re.IGNORECASE).fullmatch
#: Matches what the operating system takes as a path or an argument: no NUL, and no lone surrogate
#: other than those that stand for undecodable bytes.
_is_passable = re.compile(r"[^\0\ud800-\udc7f\udd00-\udfff]*").fullmatch


class BuildSecret(NamedTuple):
    """Where the value of a build secret comes from. It never holds the value.

    Without `src` and `env`, the ID names a variable or else a file, as in Docker.
    """

    id: str
    src: str = ""
    env: str = ""
    #: The `.env` file that defines `env`. The shell takes precedence.
    dotenv: str = ""

    def __str__(self) -> str:
        """Return the secret in the syntax of `--build-secret`."""
        text = io.StringIO()
        entries = [f"{key}={value}" for key, value in self._asdict().items() if value]
        csv.writer(text).writerow(entries)
        return text.getvalue().removesuffix("\r\n")


@dataclass(frozen=True)
class BuildOptions:
    """The options of `docker build` that a function may have, and those of Funker's own build."""

    #: As the setting names it. A `Source` has its `dockerfile_path` instead.
    dockerfile: str = ""
    args: Mapping[str, str] = field(default_factory=dict)
    target: str = ""
    secrets: tuple[BuildSecret, ...] = ()
    #: Whether to pull the base images, even if the engine has them.
    pull: bool = False
    #: Secrets of other builds. Their files stay out of this context, too.
    other_secrets: tuple[BuildSecret, ...] = ()
    #: The build command, and the function's variables for it.
    command: str = ""
    variables: Mapping[str, str] = field(default_factory=dict, repr=False)
    static: str = ""
    static_fallback: str = ""

    @classmethod
    def from_fields(cls, fields: Mapping[str, Any], environ: Mapping[str, str]) -> BuildOptions:
        """Return the options of a `FunctionConfig`. Bare arguments get values from `environ`.

        Raises `SpecError` if one is missing there.
        """
        args: dict[str, str] = {}
        for name, value in map(parse_build_arg, fields[ARGS_FIELD]):
            if value is None and name not in environ:
                hint = f"Set it, or add `--build-arg {name}=VALUE` or `--unset build-arg={name}`."
                raise SpecError("build-arg", problem_of([name]), hint=hint)
            args[name] = environ[name] if value is None else value
        return cls(
            dockerfile=fields["dockerfile"] or "",
            args=args,
            target=fields["target"] or "",
            secrets=tuple(map(parse_build_secret, fields[SECRETS_FIELD])),
            pull=fields["pull"],
            command=fields["build_command"] or "",
            variables=fields["env"] if fields["build_command"] else {},
            static=fields["static"] or "",
            static_fallback=fields["static_fallback"] or "",
        )

    def flags(self) -> list[str]:
        """Return the flags of the options of `docker build` that are set."""
        values = {
            "--dockerfile": self.dockerfile,
            "--build-arg": self.args,
            "--target": self.target,
            "--build-secret": self.secrets,
            "--pull": self.pull,
        }
        return [flag for flag, value in values.items() if value]

    def hashed(self) -> list[Any]:
        """Return what an image's hash covers. Like Docker's cache, it omits proxies and secrets."""
        args = sorted(pair for pair in self.args.items() if not PROXY_ARGUMENT.fullmatch(pair[0]))
        return [args, self.target.lower(), sorted(secret.id for secret in self.secrets)]


NO_OPTIONS = BuildOptions()


def parse_build_secret(text: str) -> BuildSecret:
    """Parse `id=ID,src=FILE`, `id=ID,env=NAME`, `id=ID` or `ID`. Raises `SpecError`.

    Errors don't quote the text, which may be a secret's value by mistake.
    """
    require_passable(text, field="build-secret")
    try:
        entries = dict(parse_entries("build-secret", text)) if "=" in text else {"id": text}
    except SpecError:
        raise SpecError("build-secret", "can't read it", hint=_SYNTAX_HINT) from None
    kind = entries.pop("type", "file")
    if "source" in entries:
        entries["src"] = entries.pop("source")
    if kind == "env" and "env" not in entries:
        entries["env"] = entries.pop("src", entries.get("id", ""))
    if kind not in ("file", "env") or not entries.keys() <= {*BuildSecret._fields}:
        raise SpecError("build-secret", "expected the keys id, and src or env", hint=_SYNTAX_HINT)
    if not _is_secret_id(entries.get("id", "")):
        problem = "it needs an id of letters, digits, `_`, `.` and `-`"
        raise SpecError("build-secret", problem, hint=_SYNTAX_HINT)
    if not all(entries.values()) or {"src", "env"} <= entries.keys():
        problem = f"{entries['id']} needs either a file or a variable"
        raise SpecError("build-secret", problem, hint=_SYNTAX_HINT)
    return BuildSecret(**entries)


def parse_build_arg(text: str) -> tuple[str, str | None]:
    """Split `NAME=VALUE`. A bare `NAME` has no value. Raises `SpecError`."""
    require_passable(text, field="build-arg")
    name, sign, value = text.partition("=")
    if not name or any(character.isspace() for character in name):
        problem = f'"{text}" isn\'t a build argument'
        raise SpecError("build-arg", problem, hint="Write NAME=VALUE or NAME.")
    if name == BASE_ARGUMENT:
        hint = "Choose the image under the runtime with `--base`."
        raise SpecError("build-arg", f"{name} is set by Funker", hint=hint)
    return name, value if sign else None


#: The list settings in which an item replaces an earlier one with the same key, each with the
#: function that returns an item's key.
KEYED_LISTS: Mapping[str, Callable[[str], str]] = {
    ARGS_FIELD: lambda text: parse_build_arg(text)[0],
    SECRETS_FIELD: lambda text: parse_build_secret(text).id,
}


def last_of_each_key(field: str, items: Iterable[str]) -> list[str]:
    """Return the items of a keyed list that no later item replaces. Raises `SpecError`."""
    return [*{KEYED_LISTS[field](item): item for item in items}.values()]


def parse_build_args(value: Any) -> list[str]:
    return last_of_each_key(ARGS_FIELD, as_texts(value, field="build-arg"))


def parse_build_secrets(value: Any) -> list[str]:
    return last_of_each_key(SECRETS_FIELD, as_texts(value, field="build-secret"))


def check_target(stage: str | None) -> str | None:
    if stage and not _is_stage(stage):
        hint = "Give the name after `AS` in a FROM line of the Dockerfile."
        raise SpecError("target", f'"{stage}" isn\'t the name of a stage', hint=hint)
    return stage or None


def check_dockerfile(path: str | None) -> str | None:
    require_passable(path or "", field="dockerfile")
    return path or None


def relative_to_source(path: str, source: str | None) -> str:
    """Return a setting's path as seen from the directory `source`. Absolute paths stay.

    `source` is None for a repository, whose paths are relative to it already.
    """
    if source is None or path.startswith((IN_SOURCE, "/", "~")):
        return path.removeprefix(IN_SOURCE)
    return os.path.relpath(path, source)


def require_passable(text: str, *, field: str) -> None:
    if not _is_passable(text):
        raise SpecError(field, "it contains a NUL or another invalid character")
