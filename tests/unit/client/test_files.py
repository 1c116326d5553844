"""`funker.File` in arguments, results and steps, with the functions of `funker.testing`."""

import dataclasses
import io
import itertools
import json
import tempfile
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
        pytest.raises(funker.BadRequest, match="text must be one file"),
    ):
        funker.call("upper", text=value)


@pytest.mark.parametrize("name", ["../../a", "/etc/a", "..\\a", "..", "a\0", "ü" * 300, "\ud800"])
def test_a_sender_s_name_stays_within_the_directory(name: str, tmp_path: Path) -> None:
    assert funker.File(b"", name=name).save(tmp_path).parent == tmp_path


def test_a_small_file_keeps_the_bytes_that_its_source_had(tmp_path: Path) -> None:
    files = []
    for number in range(3):
        (tmp_path / "scratch").write_text(str(number))
        files.append(funker.File(tmp_path / "scratch"))
    (tmp_path / "scratch").unlink()
    with funker.testing.functions(upper=upper):
        results = funker.function("upper").map(files)
        assert [file.read_text() for file in results] == ["0", "1", "2"]


def test_a_large_file_is_not_sent_if_its_source_has_changed(tmp_path: Path) -> None:
    (path := tmp_path / "scratch").write_bytes(b"a" * 2_000_000)
    file = funker.File(path)
    path.write_bytes(b"b" * 2_000_000)
    with funker.testing.functions(upper=upper), pytest.raises(ValueError, match="has changed"):
        file.reference()


def large_files(count: int) -> list[funker.File]:
    """Like a handler that writes each of its results to the same temporary path."""
    with tempfile.TemporaryDirectory() as directory:
        files = []
        for number in range(count):
            (path := Path(directory, "scratch")).write_bytes(b"%d" % number * 2_000_000)
            files.append(funker.File(path))
        return files


def test_a_tested_handler_returns_large_files_from_a_temporary_directory() -> None:
    with funker.testing.functions(large=large_files):
        called = funker.call("large", count=2)
    for files in (called, funker.testing.job(large_files, count=2).value):
        assert [file.read_bytes() for file in files] == [b"0" * 2_000_000, b"1" * 2_000_000]
    assert large_files(1)[0].read_bytes() == b"0" * 2_000_000


FAN_OUTS = {
    "group": lambda files: funker.function("upper").submit_many(files).results(),
    "children": lambda files: funker.wait_all(funker.start_children("parts", "upper", files)),
}


@pytest.mark.parametrize("fan_out", FAN_OUTS)
def test_a_job_fans_out_over_files_with_temporary_names(fan_out: str) -> None:
    numbers = itertools.count()

    def handle() -> list[funker.File]:
        files = [funker.File(text, name=f'"{next(numbers)}.txt') for text in (b"a", b"a", b"b")]
        return FAN_OUTS[fan_out]([{"text": file} for file in files])

    with funker.testing.functions(upper=upper) as calls:
        assert [file.read_text() for file in funker.testing.job(handle).value] == ["A", "A", "B"]
    assert len(calls) == 3 < next(numbers)


@pytest.mark.parametrize("fan_out", FAN_OUTS)
@pytest.mark.parametrize(
    "replayed",
    [
        [(b"a", "1"), (b"a", "2"), (b"c", "3")],
        [(b"a", "2"), (b"a", "1"), (b"b", "3")],
        [(b"a", "4"), (b"b", "5"), (b"a", "6")],
    ],
    ids=["other bytes", "names in another order", "bytes in another order"],
)
def test_a_fan_out_over_other_files_stops_the_job(fan_out: str, replayed) -> None:
    runs = itertools.chain([[(b"a", "1"), (b"a", "2"), (b"b", "3")]], itertools.repeat(replayed))

    def handle() -> list[funker.File]:
        return FAN_OUTS[fan_out]([funker.File(text, name=name) for text, name in next(runs)])

    with (
        funker.testing.functions(upper=upper),
        pytest.raises(funker.FunkerError, match=r"(upper.submit_many|parts).*bytes of a file"),
    ):
        funker.testing.job(handle)


def test_a_file_that_was_edited_in_place_is_not_passed_on_without_the_edit() -> None:
    def edit(text: funker.File) -> funker.File:
        text.path.write_bytes(b"ABC")
        return text

    with funker.testing.functions(edit=edit), pytest.raises(funker.CallError, match="has changed"):
        funker.call("edit", text=funker.File(b"abc"))


def test_a_stream_that_was_not_rewound_is_no_empty_file() -> None:
    stream = io.BytesIO()
    assert funker.File(stream).size == 0
    stream.write(b"abc")
    with pytest.raises(ValueError, match="seek"):
        funker.File(stream)


def test_saving_into_a_directory_replaces_no_other_file(tmp_path: Path) -> None:
    for _ in range(2):
        path = funker.File(b"a", name="x").save(f"{tmp_path}/new/")
    with pytest.raises(FileExistsError):
        funker.File(b"b", name="x").save(tmp_path / "new")
    assert ([*(tmp_path / "new").iterdir()], path.read_bytes()) == ([path], b"a")
    assert funker.File(b"b").save(path).read_bytes() == b"b"
