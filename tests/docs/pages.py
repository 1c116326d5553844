"""Splits the manual's pages into the steps of a reader.

A code block is one of these:

- A file, if the first line is a comment with a path: `# add/handler.py`, `// greet/handler.mjs`,
  `<!-- form.html -->`, `<?php // shop/handler.php`. The reader writes the file to this path.
- `console`: the reader types each `$ command`. The lines below a command are the expected output.
  `...` matches any text. IDs, times, sizes of memory, widths of columns and lengths of bars may
  differ. Ten or more replicas, as in `11/11`, depend on the machine, and match any count above one.
  If the output has a line `error: ...`, the command has to fail. With `^C` at the end, the reader
  interrupts the command after this output.
- `console` below the line `<!-- running -->`: a terminal whose command keeps running during the
  following steps. The first such block has the `$ command`. Each block has output that the reader
  waits for, and the last one ends with `^C`.
- `text` below the line `<!-- tree -->`: a directory as `tree` draws it. The reader's directory has
  exactly these files.
- Any other `python` block is a program to run. The comment after a `print(...)` is the expected
  output.

A block that can't run in the tests has the reason above it: `<!-- needs=WORD -->`. `NEEDS` explains
the words. A section that starts with `> Needs a swarm` runs on a swarm, in a directory with the
files of all earlier sections. All other sections run on this machine.

A page that links to the tutorial's function (`FIRST_FUNCTION_LINK`) starts with that file.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TUTORIAL = ROOT / "docs/tutorial.md"
#: The pages whose links are checked.
DOCUMENTS = [
    *sorted(ROOT.glob("*.md")),
    *sorted((ROOT / "docs").rglob("*.md")),
    *sorted((ROOT / "internals").glob("*.md")),
    *sorted((ROOT / "examples").glob("*/README.md")),
    *sorted((ROOT / "tests").rglob("README.md")),
]


def _has_examples(page: Path) -> bool:
    """Return whether a page of the reference is written by hand, and has code blocks."""
    text = page.read_text("utf-8")
    return "```" in text and "<!-- Made by scripts/reference" not in text


#: Guides with `funker down` come last, so that the tests start fewer controllers.
PAGES = [
    TUTORIAL,
    ROOT / "README.md",
    *(page for page in sorted((ROOT / "docs/reference").glob("*.md")) if _has_examples(page)),
    *sorted(
        (ROOT / "docs/guides").glob("*.md"),
        key=lambda page: ("$ funker down" in page.read_text("utf-8"), page.name),
    ),
]

FIRST_FUNCTION_LINK = "tutorial.md#write-a-function"

#: For each word after `needs=`, the reason why the tests don't run the block.
NEEDS = {
    "clone": "It sets up the clone in which the tests run, and starts them.",
    "index": "It takes packages or images from an index.",
    "host": "It speaks to a host that is an example.",
    "client": "It takes a program that isn't part of this project.",
    "stack": "It is a part of the reader's stack. test_label_examples.py checks its labels.",
}

_BLOCK = re.compile(
    r"^( *)(?:<!-- (?:(running|tree)|needs=(\w+)) -->\n *)?```(\w*)\n(.*?)^\1```$",
    re.MULTILINE | re.DOTALL,
)
_PATH = re.compile(r"(?:#|//|<!--|<\?php //) ((?:[\w-]*[./])+[\w.-]+)(?: -->)?\n")
_HEREDOC = re.compile(r"<<-?\s*['\"]?(\w+)")
_PRINTED = re.compile(r"^ *print\(.*\)  # (.+)$", re.MULTILINE)
#: The ID of a job or a call, or the name of a replica: `add.1.2b8044df75c3`.
_ID = re.compile(r"\b(?:[0-9a-f]{32}|[\w-]+\.\d+\.[0-9a-f]{12}|[0-9a-f]{12})\b")
_MEASURE = r"\b(?:\d+(?:\.\d+)?(?:ms|s|m|h|d|MiB))+\b"
#: When a call waited and ran, in `funker calls --tree`.
_BAR = "[·━]+"
#: The replicas of a function under load, in `funker ls`.
_MANY_REPLICAS = r"(?<=  )\d\d/\d\d(?=  )"
_VARIABLE = re.compile(rf"(\.\.\.| {{2,}}|{_BAR}|{_MANY_REPLICAS}|{_ID.pattern}|{_MEASURE})")


@dataclass(frozen=True)
class Step:
    """One action of a reader, at this line of the page."""

    line: int


@dataclass(frozen=True)
class Write(Step):
    path: str
    text: str


@dataclass(frozen=True)
class Type(Step):
    command: str
    #: The output on the page. Empty if the page shows none.
    output: str = ""

    @property
    def fails(self) -> bool:
        return re.search(r"^error: ", self.output, re.MULTILINE) is not None


@dataclass(frozen=True)
class Watch(Step):
    """Waits for output in the terminal whose command keeps running."""

    #: The command to start first. Empty if it runs already.
    command: str
    output: str


@dataclass(frozen=True)
class Tree(Step):
    """Compares a directory with the page's drawing of it."""

    directory: str
    files: frozenset[str]


@dataclass(frozen=True)
class Run(Step):
    """A program in Python."""

    code: str

    @property
    def output(self) -> str:
        return "\n".join(_PRINTED.findall(self.code))


@dataclass(frozen=True)
class Section:
    """A part of a page whose commands all run on this machine, or all on a swarm."""

    title: str
    swarm: bool
    steps: list[Step] = field(default_factory=list)


def name_of(page: Path) -> str:
    """Return a page's path in the manual."""
    return str(page.relative_to(ROOT)).removeprefix("docs/")


def sections(text: str) -> list[Section]:
    """Split a page into parts for this machine and parts for a swarm, in order."""
    result = [Section("", swarm=False)]
    if FIRST_FUNCTION_LINK in text:
        result[0].steps.append(_first_function())
    depth = 0  # level of the heading above `> Needs a swarm`
    for start, end, level, title in _headings(text):
        if depth and level <= depth:
            depth = 0
            result.append(Section(title, swarm=False))
        if not depth and text[start:end].lstrip().startswith("> Needs a swarm"):
            depth = level
            result.append(Section(title, swarm=True))
        for block in _BLOCK.finditer(text, start, end):
            result[-1].steps.extend(_steps(block, text.count("\n", 0, block.start(5)) + 1))
    return [section for section in result if section.steps]


def _first_function() -> Write:
    """Return the first file of the tutorial."""
    steps = sections(TUTORIAL.read_text("utf-8"))[0].steps
    return next(step for step in steps if isinstance(step, Write))


def _headings(text: str) -> Iterator[tuple[int, int, int, str]]:
    """Yield for each heading: start and end of the text below, level, and title."""
    blocks = [block.span() for block in _BLOCK.finditer(text)]
    headings = [
        heading
        for heading in re.finditer(r"^(#+) (.+)$", text, re.MULTILINE)
        if not any(start < heading.start() < end for start, end in blocks)
    ]
    ends = [heading.start() for heading in headings[1:]]
    for heading, end in zip(headings, [*ends, len(text)], strict=True):
        yield heading.end(), end, len(heading[1]), heading[2]


def _steps(block: re.Match[str], line: int) -> Iterator[Step]:
    indent, marker, need, language, text = block.groups()
    text = re.sub(f"^{indent}", "", text, flags=re.MULTILINE)
    if need:
        assert need in NEEDS, f"line {line}: NEEDS doesn't explain {need!r}"
    elif path := _PATH.match(text):
        yield Write(line, path[1], text)
    elif marker == "running":
        first, _, rest = text.partition("\n")
        command, output = (first[2:], rest) if first.startswith("$ ") else ("", text)
        yield Watch(line, command, output.strip("\n"))
    elif marker == "tree":
        yield _tree(text, line)
    elif language == "console":
        yield from _console_commands(text, line)
    elif language == "python":
        yield Run(line, text)
    else:
        raise AssertionError(f"line {line}: neither a file nor anything that runs: ```{language}")


def _tree(text: str, line: int) -> Tree:
    """Read the output of `tree -F`. A comment may follow each name."""
    parents: list[str] = []
    files = set()
    for lines, name in re.findall(r"^(.*)[├└]── (\S+)", text, re.MULTILINE):
        parents[len(lines) // 4 :] = [name]  # each level is indented by four columns
        if not name.endswith("/"):
            files.add("".join(parents))
    return Tree(line, text.split()[0], frozenset(files))


def _console_commands(text: str, line: int) -> Iterator[Type]:
    lines = text.splitlines()
    while lines:
        at, first = line + text.count("\n") - len(lines), lines.pop(0)
        assert first.startswith("$ "), f"line {at}: no command: {first!r}"
        command = [first[2:]]
        if heredoc := _HEREDOC.search(first):
            while lines and command[-1] != heredoc[1]:
                command.append(lines.pop(0))
        while command[-1].endswith("\\") and lines:
            command.append(lines.pop(0))
        output = []
        while lines and not lines[0].startswith("$ "):
            output.append(lines.pop(0))
        yield Type(at, "\n".join(command), "\n".join(output).strip("\n"))


def output_matches(shown: str, printed: str) -> bool:
    """Return whether the printed output matches the page, except for the variable parts."""
    actual = "\n".join(line.rstrip() for line in printed.strip("\n").splitlines())
    # re.split() returns fixed parts and variable parts in turn.
    parts = _VARIABLE.split(shown.strip("\n"))
    pattern = "".join(
        _pattern_for(part) if n % 2 else re.escape(part) for n, part in enumerate(parts)
    )
    return re.fullmatch(pattern, actual, re.DOTALL) is not None


def _pattern_for(part: str) -> str:
    """Return a pattern for all values of a variable part."""
    if part == "...":
        return ".*"
    if part.isspace():
        return " {2,}"
    if re.fullmatch(_BAR, part):
        return _BAR
    if "/" in part:
        return r"\d+/(?![01]\b)\d+"
    if _ID.fullmatch(part):
        function, dot, _ = part.partition(".")
        return rf"{function}\.\d+\.[0-9a-f]+" if dot else f"[0-9a-f]{{{len(part)}}}"
    return _MEASURE
