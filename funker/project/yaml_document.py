"""Loads a YAML file with all scalars as strings, and records the position of each value.

This avoids YAML's implicit typing: `1.10` stays a version, `on` a word and `0400` a mode. As with
command-line options, each field parses its own text.
"""

from __future__ import annotations

import functools
import operator
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from ruamel.yaml import YAML
from ruamel.yaml.error import FileMark, MarkedYAMLError, YAMLError
from ruamel.yaml.nodes import MappingNode, Node, ScalarNode, SequenceNode
from ruamel.yaml.scanner import Scanner

from funker.protocol.errors import FunkerError
from funker.spec.parse.interpolation import check_expansion
from funker.spec.parse.masking import NAMING_FIELDS, hidden_values, mask_quotes
from funker.spec.parse.text_files import MAX_SETTINGS_BYTES, read_text
from funker.spec.parse.unset_variables import defect_of
from funker.spec.parse.values import SpecError

#: Maximum number of values in a file. Stops exponential alias expansion ("billion laughs").
MAX_VALUES = 200_000
#: Maximum nesting of brackets and braces. Python's recursion limit is reached before this depth.
MAX_DEPTH = 500

_NULL = "tag:yaml.org,2002:null"
_TEXT = "tag:yaml.org,2002:str"
_MERGE = "tag:yaml.org,2002:merge"

_NO_BREAK_SPACE = "\N{NO-BREAK SPACE}"

#: The keys and indices that lead from the root of a file to a value.
Path_ = tuple[str | int, ...]


class FileError(FunkerError):
    """Raised for an error in a file. The message names the file, line, column and setting."""

    exit_code = 2


class Position(NamedTuple):
    """A position in a file. Lines and columns start at 1."""

    line: int
    column: int


class Written(NamedTuple):
    """A value, and where a file of another format has it."""

    value: Any
    position: Position


class _Scanner(Scanner):
    """Stops at deep nesting, before `ruamel.yaml` spends seconds on thousands of open brackets."""

    def fetch_flow_collection_start(self, TokenClass: Any, to_push: str) -> None:  # noqa: N803
        if self.flow_level >= MAX_DEPTH:
            raise RecursionError
        super().fetch_flow_collection_start(TokenClass, to_push)


class Document:
    """A parsed file. `content` consists of mappings, lists, strings and None."""

    def __init__(
        self, path: Path, *, text: str | None = None, transform: Callable[[str], str] = str
    ) -> None:
        """Parse `text`, or else the file. Raises `FileError`, `TextError`.

        `transform` is applied to each string.
        """
        self.path = path
        #: The original text of the values that contain variables.
        self.templates: dict[Path_, str] = {}
        self._interpolated: dict[Path_, str] = {}
        self._value_positions: dict[Path_, Position] = {}
        self._key_positions: dict[Path_, Position] = {}
        self._transform = transform
        self._remaining_values = MAX_VALUES
        self._expanded_chars = 0
        if text is None:
            text = read_text(path, limit=MAX_SETTINGS_BYTES)
        yaml = YAML(typ="safe", pure=True)
        yaml.Scanner = _Scanner
        try:
            root = yaml.compose(text)
            self.content: Any = None if root is None else self._read(root, ())
        except MarkedYAMLError as error:
            mark = error.problem_mark or error.context_mark
            position = f":{mark.line + 1}:{mark.column + 1}" if mark else ""
            problem = " ".join(str(error.problem or error.context).split())
            hint = "Indent with spaces." if r"\t" in problem else ""
            if "mapping values" in problem:
                hint = "Quote values that contain a colon and a space."
            if "'{'" in problem:
                hint = "Within braces, quote values like `${NAME}`."
            if mark and _has_unquoted_indicator(text.splitlines()[mark.line : mark.line + 1]):
                hint = 'Quote values that begin with a symbol, like "*/5 * * * *" or "@daily".'
            if _NO_BREAK_SPACE in text:
                line = text.partition(_NO_BREAK_SPACE)[0].count("\n") + 1
                hint = (
                    f"Line {line} has a no-break space, as copied from a web page. Replace it "
                    "with a space."
                )
            raise FileError(f"{path}{position}: invalid YAML: {problem}", hint=hint) from None
        except YAMLError as error:
            raise FileError(f"{path}: invalid YAML: {error}") from None
        except RecursionError:
            raise FileError(f"{path}: nested too deeply") from None

    @classmethod
    def of(cls, path: Path, content: Written) -> Document:
        """Return a document with the literals of a Python file. Raises `FileError`."""
        document = cls(path, text="")
        document.content = document._read(_node(content, content.position), ())
        return document

    def replace_template(self, path: Path_, template: str) -> None:
        """Read the value at one of `templates` as if the file had this text there."""
        try:
            parent = functools.reduce(operator.getitem, path[:-1], self.content)
            is_in_effect = parent[path[-1]] == self._interpolated[path]
        except LookupError, TypeError:
            is_in_effect = False
        if is_in_effect:  # a mapping may override what it has merged with `<<`
            self.templates[path] = template
            parent[path[-1]] = self._interpolated[path] = self._transform(template)

    def require_variables(self, path: Path_) -> None:
        """Raise `FileError` if a value at or below the path lacks a variable, or a part of one."""
        for place, text in self._interpolated.items():
            if place[: len(path)] == path and defect_of(hidden_values(text)):
                raise self.error_at(place, "")

    def error_at(
        self, path: Path_, problem: str, *, hint: str = "", at_key: bool = False
    ) -> FileError:
        """Return an error about a setting, with masks for what it quotes of variables."""
        if defect := defect_of(hidden_values(self._interpolated.get(path))):  # the cause
            return FileError(self.with_position(path, defect.problem), hint=defect.hint)
        texts = [text for place, text in self._interpolated.items() if place[: len(path)] == path]
        if path and path[-1] in NAMING_FIELDS:
            texts = []
        message = self.with_position(path, mask_quotes(problem, texts), at_key=at_key)
        return FileError(message, hint=mask_quotes(hint, texts))

    def with_position(self, path: Path_, problem: str, *, at_key: bool = False) -> str:
        """Prefix `problem` with the position of the value, its key, or its nearest ancestor."""
        nearest_path = path
        while nearest_path and nearest_path not in self._value_positions:
            nearest_path = nearest_path[:-1]
        positions = (
            self._key_positions
            if at_key and nearest_path in self._key_positions
            else self._value_positions
        )
        position = positions.get(nearest_path, Position(1, 1))
        dotted_path = ".".join(map(str, path))
        prefix = f"{dotted_path}: " if dotted_path else ""
        return f"{self.path}:{position.line}:{position.column}: {prefix}{problem}"

    def has(self, path: Path_) -> bool:
        return path in self._value_positions

    def key_position(self, path: Path_) -> Position | None:
        return self._key_positions.get(path)

    def _read(self, node: Node, path: Path_) -> Any:
        self._remaining_values -= 1
        if self._remaining_values < 0:
            raise FileError(f"{self.path}: more than {MAX_VALUES} values")
        self._value_positions[path] = _position(node)
        if isinstance(node, ScalarNode):
            if node.tag == _NULL and node.style is None:
                return None
            try:
                text = self._transform(node.value)
                self._expanded_chars += len(text)
                check_expansion(self._expanded_chars, field="value")
            except SpecError as error:
                raise self.error_at(path, error.message, hint=error.hint) from None
            if text != node.value:
                self.templates[path] = node.value
                self._interpolated[path] = text
            return text
        if not isinstance(node, MappingNode):
            return [self._read(item, (*path, index)) for index, item in enumerate(node.value)]
        fields: dict[str, Any] = {}
        merged: dict[str, Any] = {}
        for key, value in node.value:
            if key.tag == _MERGE:
                merged = self._merged(value, path) | merged
                continue
            if not isinstance(key, ScalarNode):
                raise self.error_at(path, "keys must be strings")
            name = key.value
            child_path = (*path, key.value)
            self._key_positions[child_path] = _position(key)
            if name in fields:
                problem = "given twice"
                hint = "Leave one out."
                raise self.error_at(child_path, problem, hint=hint, at_key=True)
            fields[name] = self._read(value, child_path)
            if fields[name] is None or isinstance(value, MappingNode):
                self._value_positions[child_path] = _position(key)
        return merged | fields

    def _merged(self, node: Node, path: Path_) -> dict[str, Any]:
        """Return the fields that `<<:` merges. The first of several mappings wins."""
        if isinstance(node, MappingNode):
            return dict(self._read(node, path))
        fields: dict[str, Any] = {}
        for item in [] if isinstance(node, ScalarNode) else node.value:
            if isinstance(item, MappingNode):
                fields = self._read(item, path) | fields
        return fields


def _node(value: Any, position: Position) -> Node:
    """Return the node that YAML would give for a value. Any part of it may be `Written`."""
    if isinstance(value, Written):
        value, position = value
    mark = FileMark("", 0, position.line - 1, position.column - 1)
    if isinstance(value, dict):
        pairs = [(_node(key, position), _node(item, position)) for key, item in value.items()]
        return MappingNode(None, pairs, mark)
    if isinstance(value, list | tuple | set):
        items = sorted(value, key=str) if isinstance(value, set) else value
        return SequenceNode(None, [_node(item, position) for item in items], mark)
    text = str(value).lower() if isinstance(value, bool) else str(value)
    return ScalarNode(_NULL if value is None else _TEXT, text, mark)


def _position(node: Node) -> Position:
    return Position(node.start_mark.line + 1, node.start_mark.column + 1)


def _has_unquoted_indicator(lines: list[str]) -> bool:
    """Whether a value begins with a YAML indicator character, such as `*` or `@`."""
    return any(re.search(r"(?:: |- |\[|, ) *[*@`%]", line) for line in lines)
