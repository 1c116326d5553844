"""Secrets and configs whose content is in the project: `secrets: {token: {file: ./token}}`."""

from __future__ import annotations

import os
import re
import shlex
import threading
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol, TypeVar

from funker.progress_log import report_warning
from funker.project.yaml_document import Document, Path_
from funker.spec import Config, FunctionConfig, FunctionSpec, Secret
from funker.spec.content import LINE_BREAK_WARNING, MAX_CONTENT_BYTES, Kind, has_stray_line_break
from funker.spec.parse.masking import hidden_values
from funker.spec.parse.text_files import read_text
from funker.spec.parse.unset_variables import defect_of
from funker.spec.parse.values import SpecError
from funker.util.redaction import MIN_DISTINCT_CHARS

if TYPE_CHECKING:
    from funker.images.source.reader import Source
    from funker.protocol.errors import FunkerError

F = TypeVar("F", Secret, Config)

#: The keys that specify where the content comes from. An entry has exactly one.
_KEYS = ("file", "environment", "external")
#: Matches what the operating system can take as a name: no NUL, and no lone surrogate other than
#: those that stand for undecodable bytes.
_is_name = re.compile(r"[^\0\ud800-\udc7f\udd00-\udfff]+").fullmatch


class StoreContent(Protocol):
    """See `ContentStore.store_content`."""

    def __call__(
        self, kind: Kind, base_name: str, content: bytes, *, create: bool = True
    ) -> tuple[str, bool]: ...


class Content(NamedTuple):
    """Where the content of a secret or config comes from."""

    #: The project and environment, for the stored content's name.
    owner: str
    document: Document
    path: Path_
    kind: Kind
    origin: Mapping[str, Any]
    environ: Mapping[str, str]

    @property
    def file(self) -> Path | None:
        """The file with the content. None if it comes from a variable, or the entry is invalid."""
        name = self.origin.get("file")
        return self._file() if isinstance(name, str) and _is_name(name) else None

    @property
    def secret_variable(self) -> str:
        """The value of the variable from which a secret comes. Empty for any other content."""
        name = self.origin.get("environment")
        return self.environ.get(name, "") if self.kind == "secret" and isinstance(name, str) else ""

    def read(self) -> bytes:
        """Return the content. Raises `FileError`."""
        self.document.require_variables(self.path)
        limit = MAX_CONTENT_BYTES[self.kind]
        if "environment" in self.origin:
            variable = self._name("environment")
            error_path = (*self.path, "environment")
            if variable not in self.environ:
                hint = "Set the variable, or use a `file`."
                raise self.document.error_at(error_path, f"{variable} isn't set", hint=hint)
            value = self.environ[variable]
            if defect := defect_of([value]):
                raise self.document.error_at(error_path, defect.problem, hint=defect.hint)
            content = os.fsencode(value)
        else:
            file = self._file()
            try:
                with file.open("rb") as opened:
                    content = opened.read(limit + 1)
            except OSError as error:
                error_path = (*self.path, "file")
                raise self.document.error_at(
                    error_path, f"can't read {file}: {error.strerror}"
                ) from None
        if len(content) > limit:
            problem = f"the content is larger than the {limit} bytes of a {self.kind}"
            raise self.document.error_at(self.path, problem)
        if self.kind == "secret" and not content:
            problem = f"{self.file or self.origin['environment']} is empty"
            hint = "Give the secret a value, or remove it from the functions that don't need it."
            raise self.document.error_at(self.path, problem, hint=hint)
        return content

    def line_break_warning(self) -> str:
        remedy = "Remove it from the variable"
        if self.file:
            remedy = f"To store it without: printf %s 'VALUE' > {shlex.quote(str(self.file))}"
        return self.document.with_position(self.path, f"{LINE_BREAK_WARNING}. {remedy}")

    def require_outside(self, source: Source) -> None:
        """Raise `FileError` if a secret's file, or the `.env` with its variable, is copied."""
        from funker.images.files.copied_paths import may_copy

        key = "file" if "file" in self.origin else "environment"
        file = self.file or self._dotenv()
        if self.kind != "secret" or file is None:
            return
        real_file = file.resolve()
        for each in source.files:
            is_same = each.location.name == real_file.name and each.location.resolve() == real_file
            if is_same and (not source.dockerfile_path or may_copy(source.dockerfile(), each.path)):
                subject = "the file" if self.file else file.name
                problem = f"{subject} is part of the function's source, and would be in the image"
                hint = "Move the file."
                if each.origin:
                    hint = f"Add the line `{each.origin.path}` to {each.origin.ignore_file}."
                raise self.document.error_at((*self.path, key), problem, hint=hint)

    def _dotenv(self) -> Path | None:
        """Return the project's `.env`, if it sets the variable with the content."""
        dotenv = self.document.path.with_name(".env")
        name = self.origin.get("environment")
        if not (isinstance(name, str) and dotenv.is_file()):
            return None
        return dotenv if re.search(rf"\b{re.escape(name)}\s*[=:]", read_text(dotenv)) else None

    def _file(self) -> Path:
        return self.document.path.parent / self._name("file")

    def _name(self, key: str) -> str:
        name = self.origin[key]
        if not (isinstance(name, str) and _is_name(name)):
            hint = "Write it like `file: ./token` or `environment: TOKEN`."
            raise self.document.error_at((*self.path, key), "expected a name", hint=hint)
        return name


class ContentCache:
    """Reads and stores each content only once, because the digest is deliberately slow.

    Thread-safe.
    """

    def __init__(self, store: StoreContent) -> None:
        self._store = store
        self._lock = threading.Lock()
        #: The results of `plan`, by kind and the project's name for the content.
        self._names: dict[tuple[Kind, str], str] = {}
        #: New contents that aren't stored yet, by kind and the name that they are expected to get.
        self._planned: dict[tuple[Kind, str], tuple[str, bytes]] = {}
        self._stored: dict[tuple[Kind, str], str] = {}

    def plan(self, origin: Content, base_name: str) -> str:
        """Return the name that the content has, or that `commit` is expected to give it."""
        kind = origin.kind
        with self._lock:
            if (kind, base_name) not in self._names:
                content = origin.read()
                if kind == "secret" and has_stray_line_break(content):
                    report_warning(origin.line_break_warning())
                name, is_new = self._store(kind, base_name, content, create=False)
                self._names[kind, base_name] = name
                if is_new:
                    self._planned[kind, name] = (base_name, content)
            return self._names[kind, base_name]

    def without_planned(self, spec: FunctionSpec) -> FunctionSpec:
        """Return the spec without the contents that only `commit` stores."""
        return spec.changed(
            secrets=[each for each in spec.secrets if ("secret", each.source) not in self._planned],
            configs=[each for each in spec.configs if ("config", each.source) not in self._planned],
        )

    def commit(self, spec: FunctionSpec) -> FunctionSpec:
        """Store the function's planned contents. Return the spec with their final names."""
        return spec.changed(
            secrets=[self._commit("secret", file) for file in spec.secrets],
            configs=[self._commit("config", file) for file in spec.configs],
        )

    def _commit(self, kind: Kind, file: F) -> F:
        key = (kind, file.source)
        with self._lock:
            if key not in self._planned:
                return file
            if key not in self._stored:
                self._stored[key], _ = self._store(kind, *self._planned[key])
            return file.model_copy(update={"source": self._stored[key]})


def require_no_secret_files(source: Source | None, contents: Iterable[Content]) -> None:
    """Raise `FileError` if a build would copy a file that supplies any secret of the project."""
    if source is not None:
        for content in contents:
            content.require_outside(source)


def with_contents(
    config: FunctionConfig,
    contents: Mapping[tuple[str, str], Content],
    cache: ContentCache,
    source: Source | None,
) -> FunctionConfig:
    """Return the config with the backend's names for the contents. New ones aren't stored yet.

    Raises `FileError`, `BackendError`.
    """
    require_no_secret_files(source, contents.values())

    def with_stored_name(kind: Kind, file: F) -> F:
        content = contents.get((kind, file.source))
        if content is None:
            return file
        base_name = f"{content.owner}_{file.source}".lstrip("-_")
        return file.model_copy(update={"source": cache.plan(content, base_name)})

    secrets = [with_stored_name("secret", secret) for secret in config.secrets]
    configs = [with_stored_name("config", config_file) for config_file in config.configs]
    return config.changed(secrets=secrets, configs=configs)


def check_commands(
    config: FunctionConfig,
    settings: Mapping[str, Any],
    contents: Mapping[tuple[str, str], Content],
    environ: Mapping[str, str],
    *,
    locate: Callable[[SpecError], FunkerError],
) -> None:
    """Refuse a command into which a variable has put one of the function's secrets."""
    for secret in config.secrets:
        values = {environ.get(secret.target, "")} if secret.is_variable else set()
        if content := contents.get(("secret", secret.source)):
            values.add(content.secret_variable)
        values = {value for value in values if len(value) >= MIN_DISTINCT_CHARS}
        for field in ("command", "release_command"):
            if values.isdisjoint(hidden_values(settings.get(field))):
                continue
            option = field.replace("_", "-")
            problem = f"a variable puts the secret {secret.source} into the stored command"
            hint = (
                "Let the program read the secret's file, or mount it as "
                f"""`{secret.source},type=env,target=NAME` and write `sh -c 'PROGRAM "$$NAME"'`."""
            )
            if secret.is_variable:
                hint = (
                    f"Let the program read {secret.target}, or leave it to a shell: "
                    f"""`sh -c 'PROGRAM "${secret.target}"'`. In funker.yaml, write `$$` for `$`."""
                )
            raise locate(SpecError(option, problem, hint=hint))


def contents_of(
    document: Document, kind: Kind, environ: Mapping[str, str], owner: str
) -> dict[tuple[str, str], Content]:
    """Return the file's secrets or configs by kind and name, excluding external ones.

    Raises `FileError`.
    """
    contents: dict[tuple[str, str], Content] = {}
    section = f"{kind}s"
    entries = (document.content or {}).get(section) or {}
    if not isinstance(entries, dict):
        raise document.error_at((section,), "expected names, like `token: {file: ./token}`")
    for name, origin in entries.items():
        path = (section, name)
        if not isinstance(origin, dict) or len(origin) != 1 or not {*origin} <= {*_KEYS}:
            hint = f"Write `{name}: {{file: ./{name}}}`, or `external: true` for an existing one."
            raise document.error_at(path, "expected one of file, environment, external", hint=hint)
        if "external" not in origin:
            contents[kind, name] = Content(owner, document, path, kind, origin, environ)
    return contents
