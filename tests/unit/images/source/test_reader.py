"""Reading a source: included files, ignored files and errors."""

from __future__ import annotations

import io
import socket
import tarfile
from collections.abc import Mapping
from pathlib import Path

import pytest

from funker.images.builder import write_context
from funker.images.errors import SourceError
from funker.images.files.dockerfile_instructions import parse_instructions
from funker.images.files.selection import SourceFile, select_files
from funker.images.source.reader import check_syntax, parse_packages, read_source
from funker.spec.parse.values import SpecError

HANDLER = "def handle(x, y):\n    return x + y\n"


def write(root: Path, files: Mapping[str, str | bytes]) -> Path:
    for name, content in files.items():
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content.encode() if isinstance(content, str) else content)
    return root


def paths(files: tuple[SourceFile, ...]) -> list[str]:
    return [file.path for file in files]


# Sources


def test_a_directory_with_a_handler_is_a_function_named_after_it(tmp_path: Path) -> None:
    source = read_source(write(tmp_path / "add", {"handler.py": HANDLER}))

    assert source.name == "add"
    assert source.handler == "handler:handle"
    assert source.handler_file == "handler.py"
    assert not source.has_custom_dockerfile
    assert source.python is None


def test_a_relative_path_is_named_after_the_directory_it_means(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(write(tmp_path / "add", {"handler.py": HANDLER}))

    assert read_source(".").name == "add"


def test_a_single_file_is_a_function_whatever_it_is_called(tmp_path: Path) -> None:
    write(tmp_path, {"my-json.py": HANDLER})

    source = read_source(tmp_path / "my-json.py", handler="my-json:handle")

    assert source.name == "my-json"
    assert source.handler == "handler:handle"
    assert paths(source.files) == ["handler.py"]


def test_the_handler_of_a_single_file_is_in_that_file(tmp_path: Path) -> None:
    write(tmp_path, {"add.py": HANDLER})

    with pytest.raises(SourceError, match="another module") as caught:
        read_source(tmp_path / "add.py", handler="other:handle")

    assert "add:handle" in caught.value.hint


SCRIPT = f"""\
# /// script
# requires-python = ">=3.11"
# dependencies = [
#   "six==1.17.0",
#   'tomli; python_version < "3.12"',
# ]
# ///
{HANDLER}"""


def test_a_single_file_names_its_requirements_in_a_comment_block(tmp_path: Path) -> None:
    write(tmp_path, {"add.py": SCRIPT.replace("\n", "\r\n")})

    source = read_source(tmp_path / "add.py")

    assert source.python is not None
    assert paths(source.files) == ["handler.py", "requirements.txt"]
    assert source.files[1].read() == b'six==1.17.0\ntomli; python_version < "3.12"\n'
    assert source.files[0].read() == SCRIPT.replace("\n", "\r\n").encode()


def test_requirements_from_a_comment_block_go_into_the_image(tmp_path: Path) -> None:
    write(tmp_path, {"add.py": SCRIPT})
    source = read_source(tmp_path / "add.py")

    with io.BytesIO() as context:
        write_context(context, {}, [(f"app/{file.path}", file) for file in source.files])
        context.seek(0)
        with tarfile.open(fileobj=context) as tar:
            requirements = tar.extractfile("app/requirements.txt")
            assert requirements is not None
            assert requirements.read().startswith(b"six==1.17.0\n")


def test_a_directorys_handler_may_name_its_requirements_too(tmp_path: Path) -> None:
    source = read_source(write(tmp_path, {"handler.py": SCRIPT}), name="add")
    assert source.python is not None
    assert paths(source.files) == ["handler.py", "requirements.txt"]

    write(tmp_path, {"requirements.txt": "numpy\nsix==1.17.0"})
    (_, requirements) = read_source(tmp_path, name="add").files
    assert requirements.read() == b'numpy\nsix==1.17.0\ntomli; python_version < "3.12"\n'


@pytest.mark.parametrize("encoding", ["utf-16", "utf-8-sig"])
def test_text_files_are_read_as_windows_saves_them(tmp_path: Path, encoding: str) -> None:
    texts = {
        "requirements.txt": "./lib\r\n",
        "packages.txt": "ffmpeg\r\n",
        ".dockerignore": "x\r\n",
    }
    write(tmp_path, {name: text.encode(encoding) for name, text in texts.items()})
    write(tmp_path, {"handler.py": HANDLER, "x": "left out"})

    source = read_source(tmp_path, name="add")

    assert (source.packages, source.python.inputs) == (("ffmpeg",), None)
    assert "x" not in paths(source.files)


def test_text_in_an_older_encoding_is_refused_by_its_line(tmp_path: Path) -> None:
    write(tmp_path, {"handler.py": HANDLER, "requirements.txt": b"six\n# f\xfcr alle\n"})
    with pytest.raises(
        SourceError, match=r"requirements\.txt:2: the byte 0xfc isn't valid UTF-8"
    ) as caught:
        read_source(tmp_path, name="add")
    assert "Windows-1252" in caught.value.hint


def test_a_link_out_of_the_directory_is_replaced_by_its_target(tmp_path: Path) -> None:
    write(tmp_path / "shared", {"tools.py": "", "more/data": "1"})
    write(tmp_path / "add", {"handler.py": HANDLER})
    links = {"tools.py": "../shared/tools.py", "more": tmp_path / "shared" / "more", "up": ".."}
    links |= {"zone": "/usr/share", "gone": "../nowhere", "loop": "loop"}
    for name, target in links.items():
        (tmp_path / "add" / name).symlink_to(target)

    files = {file.path: file.kind for file in read_source(tmp_path / "add").files}

    assert files == {
        "gone": "link", "handler.py": "file", "loop": "link", "more": "directory",
        "more/data": "file", "tools.py": "file", "up": "link", "zone": "link",
    }  # fmt: skip


def test_a_program_whose_first_line_ends_as_on_windows_is_refused(tmp_path: Path) -> None:
    write(tmp_path, {"handler": "#!/bin/sh\r\necho 1\r\n"})
    (tmp_path / "handler").chmod(0o755)
    with pytest.raises(SourceError, match=r"handler:1: .* look for the interpreter /bin/sh"):
        check_syntax(read_source(tmp_path, name="add"))


@pytest.mark.parametrize("encoding", ["cp1252", "utf-16"])
def test_a_handler_that_is_not_utf_8_is_refused_with_a_hint(tmp_path: Path, encoding: str) -> None:
    text = 'def handle():\r\n    return "é"\r\n'
    (tmp_path / "handler.py").write_bytes(text.encode(encoding))
    with pytest.raises(SourceError) as caught:
        check_syntax(read_source(tmp_path, name="add"))
    assert caught.value.hint == "Save the file as UTF-8."


@pytest.mark.parametrize("encoded", ["latin-1", "utf-8-sig"])
def test_a_single_file_may_have_any_encoding(tmp_path: Path, encoded: str) -> None:
    write(tmp_path, {"add.py": ("# coding: \xe4\n" + SCRIPT).encode(encoded)})

    assert read_source(tmp_path / "add.py").python is not None


@pytest.mark.parametrize(
    ("block", "problem"),
    [
        ("# dependencies = [\n", "isn't valid TOML"),
        ('# dependencies = "six"\n', "list of strings"),
        ("# dependencies = [1]\n", "list of strings"),
        ('# dependencies = ["--index-url=http://x"]\n', "isn't a requirement"),
        ('# dependencies = ["six\\n-r /etc/passwd"]\n', "isn't a requirement"),
        ("# x = 1\n# ///\n\n# /// script\n# x = 1\n", "two blocks"),
    ],
)
def test_a_comment_block_that_cannot_be_read_is_refused(
    tmp_path: Path, block: str, problem: str
) -> None:
    write(tmp_path, {"add.py": f"# /// script\n{block}# ///\n{HANDLER}"})

    with pytest.raises(SourceError, match=rf"add\.py: .*{problem}") as caught:
        read_source(tmp_path / "add.py")

    assert "# /// script" in caught.value.hint


@pytest.mark.parametrize("block", ["# /// script\n# x\n", "# /// other\n# x = 1\n# ///\n", ""])
def test_other_comment_blocks_are_ignored(tmp_path: Path, block: str) -> None:
    write(tmp_path, {"add.py": block + HANDLER})

    assert read_source(tmp_path / "add.py").python is None


@pytest.mark.parametrize(
    ("handler", "file"),
    [
        ("app:main", "app.py"),
        ("jobs.resize:thumb", "jobs/resize.py"),
        ("jobs:Image.thumb", "jobs/__init__.py"),
    ],
)
def test_a_handler_may_live_in_any_module(tmp_path: Path, handler: str, file: str) -> None:
    source = read_source(write(tmp_path, {file: HANDLER}), name="add", handler=handler)

    assert source.handler_file == file


@pytest.mark.parametrize("handler", ["handle", "handler.py:handle:x", "a b:c", "a:", "../a:b"])
def test_a_handler_that_names_no_callable_is_refused(tmp_path: Path, handler: str) -> None:
    write(tmp_path, {"handler.py": HANDLER})

    with pytest.raises(SourceError, match="names no callable"):
        read_source(tmp_path, name="add", handler=handler)


def test_a_missing_directory_gets_a_suggestion(tmp_path: Path) -> None:
    write(tmp_path / "thumbnail", {"handler.py": HANDLER})

    with pytest.raises(SourceError, match="no such directory") as caught:
        read_source(tmp_path / "thumbnial")

    assert caught.value.hint == f"Did you mean {tmp_path / 'thumbnail'}?"
    with pytest.raises(SourceError, match=r"no such file: .*resize.py"):
        read_source(tmp_path / "resize.py")


def test_a_file_in_an_unknown_language_is_refused(tmp_path: Path) -> None:
    write(tmp_path, {"add.txt": ""})

    with pytest.raises(SourceError, match="neither a directory nor a Python file"):
        read_source(tmp_path / "add.txt")


@pytest.mark.parametrize(
    ("files", "hint"),
    [
        (["Handler.py", "other.py"], "Did you mean Handler.py? Rename it, or name the handler"),
        (["handlers.py"], "Did you mean handlers.py? Rename it, or name the handler"),
        (["handlr.py"], "Did you mean handlr.py?"),
        (["zip.py"], "For a function, add `--handler MODULE:CALLABLE`."),
        *(([name], "add `--command ") for name in ("manage.py", "a")),
        (["README.md"], "Write a `def handle(...)` or a Dockerfile"),
        (["handler.py", ".dockerignore"], "Add the line `!handler.py` to .dockerignore."),
    ],
)
def test_a_missing_handler_gets_a_suggestion(tmp_path: Path, files: list[str], hint: str) -> None:
    write(tmp_path, dict.fromkeys(files, "*.py\n" if ".dockerignore" in files else ""))

    with pytest.raises(SourceError, match=r"handler\.py") as caught:
        read_source(tmp_path, name="add")

    assert hint in caught.value.hint


DOCKERFILE = 'FROM a\n# café\nCMD ["b"]\n'


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r\r\n", "\r"])
def test_a_dockerfile_is_read_as_windows_saves_it(tmp_path, encoding, line_end):
    write(tmp_path, {"Dockerfile": DOCKERFILE.replace("\n", line_end).encode(encoding)})
    source = read_source(tmp_path, name="add")

    assert [step.rest for step in parse_instructions(source.dockerfile())] == ["a", '["b"]']


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (DOCKERFILE.encode("cp1252"), "Dockerfile:2: the byte 0xe9"),
        (DOCKERFILE.encode("utf-16-le"), "Dockerfile:2: the byte 0xe9"),
    ],
)
def test_a_dockerfile_in_another_encoding_is_refused(tmp_path, content, cause):
    write(tmp_path, {"Dockerfile": content})

    with pytest.raises(SourceError, match=cause):
        read_source(tmp_path, name="add").dockerfile()


def test_a_name_that_no_service_can_have_is_refused(tmp_path: Path) -> None:
    with pytest.raises(SpecError, match="My Function") as caught:
        read_source(write(tmp_path / "My Function", {"handler.py": HANDLER}))

    assert "my-function" in caught.value.hint


@pytest.mark.parametrize(
    ("code", "message"),
    [
        ("def handle(x):\n    return (x\n", r"handler\.py:2:12: '\(' was never closed"),
        ("def handle(x):\nreturn x\n", r"handler\.py:2:\d: expected an indented block"),
        ("x = '\xff'", r"handler\.py.*(utf|UTF)-8"),
        ("x = 1\0", r"handler\.py.*null bytes"),
        (r'"""A \ud800."""', r"handler\.py: a docstring has a lone surrogate"),
    ],
)
def test_a_syntax_error_names_its_line(tmp_path: Path, code: str, message: str) -> None:
    write(tmp_path, {"handler.py": code.encode("latin-1")})

    with pytest.raises(SourceError, match=message):
        check_syntax(read_source(tmp_path, name="add"))


def test_a_syntax_error_in_a_single_file_names_that_file(tmp_path: Path) -> None:
    write(tmp_path, {"add.py": "def"})

    with pytest.raises(SourceError, match=r"add\.py:1:4"):
        check_syntax(read_source(tmp_path / "add.py"))


def test_an_invalid_escape_does_not_stop_a_deploy(tmp_path: Path) -> None:
    check_syntax(read_source(write(tmp_path, {"handler.py": r'x = "\d"'}), name="add"))


def test_requirements_that_are_not_text_are_refused(tmp_path: Path) -> None:
    write(tmp_path, {"handler.py": HANDLER, "requirements.txt": b"\xff\x01"})

    with pytest.raises(SourceError, match=r"requirements\.txt:1: the byte 0xff isn't valid UTF-8"):
        read_source(tmp_path, name="add")


def test_requirements_that_cannot_be_read_are_refused(tmp_path: Path) -> None:
    write(tmp_path, {"handler.py": HANDLER})
    (tmp_path / "requirements.txt").symlink_to("nowhere")

    with pytest.raises(SourceError, match=r"can't read .*requirements\.txt: No such file"):
        read_source(tmp_path, name="add")


@pytest.mark.parametrize(
    ("requirements", "needs_other_files"),
    [
        ("pillow==11\n# -r base.txt\n", False),
        ("six  # see ./docs\n", False),
        ("git+https://example.org/x.git@main\n", False),
        ("-r base.txt\n", True),
        ("six\n--constraint pins.txt\n", True),
        ("./wheels/mine-1.0-py3-none-any.whl\n", True),
        ("-e .\n", True),
        ("mine @ file:wheels/mine.whl\n", True),
    ],
)
def test_requirements_that_point_at_other_files_are_noticed(
    tmp_path: Path, requirements: str, needs_other_files: bool
) -> None:
    write(tmp_path, {"handler.py": HANDLER, "requirements.txt": requirements})

    python = read_source(tmp_path, name="add").python
    assert (python.inputs is None) is needs_other_files


def test_packages_are_words_with_comments() -> None:
    text = "ffmpeg libpq5=15.6-0+deb12u1\n\n# fonts\nfonts-dejavu:all  # more\n"

    assert parse_packages(text, where="packages.txt") == (
        "ffmpeg",
        "libpq5=15.6-0+deb12u1",
        "fonts-dejavu:all",
    )


@pytest.mark.parametrize("word", ["curl;reboot", "$(id)", "--purge", "Curl", "a`b`"])
def test_an_invalid_package_name_is_refused_with_its_line(word: str) -> None:
    with pytest.raises(SourceError, match=r"packages\.txt:2: "):
        parse_packages(f"curl\n{word}\n", where="packages.txt")


# Which files belong to a source


def test_ignored_files_and_tool_caches_are_excluded(tmp_path: Path) -> None:
    write(
        tmp_path,
        {
            ".dockerignore": "# secrets\n*.key\n\ndata/**\n!data/keep.csv\n",
            "handler.py": HANDLER,
            "server.key": "",
            "data/big.bin": "",
            "data/keep.csv": "",
            "lib/__pycache__/a.cpython-311.pyc": "",
            "lib/a.py": "",
            ".git/HEAD": "",
            ".venv/bin/python": "",
        },
    )

    included = paths(read_source(tmp_path, name="add").files)

    assert [path for path in included if "." in path] == ["data/keep.csv", "handler.py", "lib/a.py"]


def test_files_ignored_by_default_can_be_included(tmp_path: Path) -> None:
    write(tmp_path, {".dockerignore": "!.git\n", "handler.py": HANDLER, ".git/HEAD": "ref"})

    assert ".git/HEAD" in paths(select_files(tmp_path))


def test_a_dockerfile_of_its_own_is_sent_with_dockerignore_for_the_engine(tmp_path: Path) -> None:
    write(tmp_path, {".dockerignore": "Dockerfile\n", "Dockerfile": "FROM x", "app.py": ""})

    source = read_source(tmp_path, name="add")

    assert source.has_custom_dockerfile
    assert source.handler_file is None
    assert paths(source.files) == [".dockerignore", "Dockerfile", "app.py"]


def test_links_are_kept_and_sockets_are_not(tmp_path: Path) -> None:
    write(tmp_path, {"handler.py": HANDLER})
    (tmp_path / "link").symlink_to("handler.py")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(tmp_path / "socket"))
        files = select_files(tmp_path)

    assert [(file.path, file.kind, file.digest) for file in files if file.kind == "link"] == [
        ("link", "link", "handler.py")
    ]
    assert "socket" not in paths(files)
