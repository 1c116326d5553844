"""`funker.File` in arguments, results and steps, with the functions of `funker.testing`."""

import dataclasses
import io
import json
from pathlib import Path

import pydantic
import pytest

import funker
import funker.testing


def upper(text: funker.File) -> funker.File:
    return funker.File(text.read_bytes().upper(), name=f"upper-{text.name}")


class Album(pydantic.BaseModel):
    photos: list[funker.File]


@dataclasses.dataclass
class Page:
    scan: funker.File


@pytest.mark.parametrize("kind", ["path", "bytes", "stream"])
def test_a_file_is_made_without_a_controller(kind: str, tmp_path: Path) -> None:
    (path := tmp_path / "a.txt").write_bytes(b"abc")
    with path.open("rb") as stream:
        file = funker.File({"path": path, "bytes": b"abc", "stream": stream}[kind], name="a.txt")
    assert (file.name, file.content_type, file.size) == ("a.txt", "text/plain", 3)
    assert upper(file).read_text() == "ABC"
    assert Path(file).read_bytes() == file.save(tmp_path / "b").read_bytes() == b"abc"


def test_a_file_stands_anywhere_and_needs_no_annotation() -> None:
    file = funker.File(io.BytesIO(b"abc"))
    with funker.testing.functions(echo=lambda **value: value):
        result = funker.call("echo", a=[1, {"b": (file, "c")}])
    assert result == {"a": [1, {"b": (file, "c")}]}
    assert result["a"][1]["b"][0].read_bytes() == b"abc"
    assert file.reference()["$file"] not in repr(result)


def test_a_typed_handler_takes_and_returns_files() -> None:
    @funker.typed
    def handle(album: Album, cover: funker.File) -> list[funker.File]:
        return [upper(photo) for photo in (cover, *album.photos)]

    with funker.testing.functions(handle=handle):
        album = Album(photos=[funker.File(b"b")])
        result = funker.call("handle", album=album, cover=funker.File(b"a"))
    assert [file.read_bytes() for file in result] == [b"A", b"B"]


def test_a_replay_that_makes_the_same_file_repeats_no_effect() -> None:
    def handle() -> funker.File:
        page = funker.step("scan", lambda: Page(funker.File(b"a")))
        result = funker.call("upper", text=funker.File(page.scan.read_bytes() + b"b"))
        funker.sleep(60)
        return result

    with funker.testing.functions(upper=upper) as calls:
        assert funker.testing.job(handle).value.read_bytes() == b"AB"
    assert len(calls) == 1


@pytest.mark.parametrize("value", [__file__, json.dumps(__file__), 1, {"$file": "x"}])
def test_an_argument_never_names_a_file_of_the_function(value: object) -> None:
    with (
        funker.testing.functions(upper=upper),
        pytest.raises(funker.BadRequest, match="text must be a file"),
    ):
        funker.call("upper", text=value)


@pytest.mark.parametrize("name", ["../../a", "/etc/a", "..\\a", "..", "a\0", "ü" * 300, "\ud800"])
def test_a_sender_s_name_stays_within_the_directory(name: str, tmp_path: Path) -> None:
    assert funker.File(b"", name=name).save(tmp_path).parent == tmp_path
