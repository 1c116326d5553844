"""Converts the build settings of `funker.yaml`, which have Compose's forms, to those of flags."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator, Mapping
from typing import Any

from funker.project.yaml_document import Document, FileError, Path_
from funker.spec.parse.build_options import (
    ARGS_FIELD,
    IN_SOURCE,
    SECRETS_FIELD,
    BuildSecret,
    parse_build_arg,
    parse_build_secret,
)
from funker.spec.parse.dotenv import parse_dotenv
from funker.spec.parse.masking import hidden, hidden_values
from funker.spec.parse.text_files import MAX_SETTINGS_BYTES, read_text
from funker.spec.parse.values import SpecError

#: The hint for Compose's key `build`.
COMPOSE_HINT = (
    "Write its context as `source`, and beside that `dockerfile`, `build_args`, `target`, "
    "`build_secrets` and `pull`."
)
_SYNTAX_HINT = "Write it like `token: {file: ./token}` or `token: {environment: TOKEN}`."


def build_settings(
    settings: Mapping[str, Any], document: Document, path: Path_, environ: Mapping[str, str]
) -> dict[str, Any]:
    """Return the converted build settings of the file's section at `path`. Raises `FileError`.

    `environ` has the variables of the shell and of the `.env` beside the file.
    """
    converted: dict[str, Any] = {}
    if isinstance(dockerfile := settings.get("dockerfile"), str) and dockerfile:
        converted["dockerfile"] = IN_SOURCE + dockerfile  # as in Compose
    for field, convert in ((ARGS_FIELD, _argument), (SECRETS_FIELD, _secret)):
        if settings.get(field) is None:
            continue
        converted[field] = []
        for position, name, value in _items(settings[field]):
            try:
                converted[field].append(convert(name, value, document, environ))
            except SpecError as error:
                hint = error.hint.replace("`--base`", "`base`")
                error_path = (*path, field, *position)
                raise document.error_at(error_path, error.problem, hint=hint) from None
    return converted


def all_build_secrets(document: Document, environ: Mapping[str, str]) -> list[str]:
    """Return the build secrets of all functions and environments in a project's file."""
    found: list[str] = []
    for scope in (document.content, *_sections(document.content.get("environments"))):
        entries = [*_sections({"": scope.get("defaults")}), *_sections(scope.get("functions"))]
        for_dev = [entry["dev"] for entry in entries if isinstance(entry.get("dev"), Mapping)]
        for section in (*entries, *for_dev):
            with contextlib.suppress(FileError):  # reported once its environment is selected
                secrets = {SECRETS_FIELD: section.get(SECRETS_FIELD)}
                found += build_settings(secrets, document, (), environ).get(SECRETS_FIELD, ())
    return found


def _sections(by_name: Any) -> list[Mapping[str, Any]]:
    values = by_name.values() if isinstance(by_name, Mapping) else ()
    return [value for value in values if isinstance(value, Mapping)]


def _items(setting: Any) -> Iterator[tuple[Path_, Any, Any]]:
    """Yield the position, name and value of each entry of a mapping, a list or a single text."""
    if isinstance(setting, Mapping):
        yield from (((name,), name, value) for name, value in setting.items())
    elif isinstance(setting, list):
        for index, item in enumerate(setting):
            if isinstance(item, Mapping) and not isinstance(item.get("source"), str):
                yield from (((index,), name, value) for name, value in item.items())
            else:
                yield (index,), item, None
    else:
        yield (), setting, None


def _argument(name: Any, value: Any, _: Document, environ: Mapping[str, str]) -> str:
    if not isinstance(name, str) or not isinstance(value, str | None):
        raise SpecError("build-arg", "expected `NAME=VALUE` or `NAME: VALUE`")
    text = name if value is None else f"{name}={value}"
    values = [*hidden_values([name, value])]
    name, value = parse_build_arg(text)
    if value is None and name in environ and name not in os.environ:  # from `.env`
        return hidden(f"{name}={environ[name]}", [environ[name]])
    return hidden(text, values)


def _secret(name: Any, origin: Any, document: Document, environ: Mapping[str, str]) -> str:
    declared = document.content.get("secrets")
    declared = declared if isinstance(declared, Mapping) else {}
    if isinstance(name, Mapping) and name.keys() <= {"source", "target"}:  # Compose's long syntax
        origin = declared.get(name["source"], {"environment": name["source"]})
        name = name.get("target") or name["source"]
    if not isinstance(name, str):
        raise SpecError("build-secret", "expected a name", hint=_SYNTAX_HINT)
    secret = parse_build_secret(name)
    match origin or declared.get(name):
        case None:
            pass
        case {"file": str(file), **others} if file and not others:
            secret = BuildSecret(secret.id, src=file)
        case {"environment": str(variable), **others} if variable and not others:
            secret = BuildSecret(secret.id, env=variable)
        case _:
            raise SpecError("build-secret", "expected a file or a variable", hint=_SYNTAX_HINT)
    if not (secret.src or secret.env):
        secret = secret._replace(**{"env" if secret.id in environ else "src": secret.id})
    directory = document.path.parent
    if secret.src and not secret.src.startswith("~"):
        secret = secret._replace(src=os.path.normpath(directory / secret.src))
    dotenv = directory / ".env"
    if secret.env and dotenv.is_file():
        text = read_text(dotenv, limit=MAX_SETTINGS_BYTES)
        if secret.env in parse_dotenv(
            text, environ, where=dotenv
        ):  # even if the shell overrides it
            secret = secret._replace(dotenv=str(dotenv))
    return str(parse_build_secret(str(secret)))
