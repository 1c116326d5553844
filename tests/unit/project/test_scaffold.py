"""The functions that `funker init` finds."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from funker.cli.output import as_yaml
from funker.images.languages.programs import LANGUAGES
from funker.images.source.entrypoint import SUFFIXES
from funker.project.scaffold import scaffold_project, with_own_settings
from funker.project.yaml_document import Document, FileError


def test_each_directory_becomes_a_function_or_gets_a_warning(tmp_path: Path) -> None:
    for name in ("Report", "API", "api", "old/api", "请求"):
        (tmp_path / name).mkdir(parents=True)
        (tmp_path / name / "handler.py").touch()
    warnings: list[str] = []
    content = scaffold_project(tmp_path, {}, warn=warnings.append)
    assert content["functions"] == {
        "api": {"source": "api"},
        "report": {"source": "Report"},
    }
    left_out = {Path(warning.partition(" is left out")[0]) for warning in warnings}
    assert left_out == {tmp_path / name for name in ("API", "old/api", "请求")}


def write(root, files):
    for name in files:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text("command: serve\n" if name.endswith("ml") else "")
        (root / name).chmod(0o755)


@pytest.mark.parametrize(
    "file",
    [
        *(f"handler{suffix}" for suffixes in SUFFIXES.values() for suffix in suffixes),
        *(language.file for language in LANGUAGES),
        *("handler", "src/handler.py", "Dockerfile", "funker.yaml", "funker.yml"),
    ],
)
@pytest.mark.parametrize("directory", ["add", "a/b/c/d/add"])
def test_every_directory_that_a_deploy_accepts_is_found(tmp_path, directory, file):
    write(tmp_path, [f"{directory}/{file}"])
    functions = scaffold_project(tmp_path, {})["functions"]
    assert {name: entry["source"] for name, entry in functions.items()} == {"add": directory}


@pytest.mark.parametrize(
    ("files", "sources"),
    [
        (["go.mod", "cmd/tool/main.go", "hook/handler.py"], {".", "hook"}),
        (["Dockerfile", "services/api/Dockerfile"], {".", "services/api"}),
        (["a/handler.py", "a/lib/handler.py", "a/b/funker.yaml"], {"a", "a/b"}),
        (["a/Cargo.toml", "a/crates/b/Cargo.toml", "a/target/release/handler"], {"a"}),
        (["a/handler.php", "a/vendor/b/Dockerfile"], {"a"}),
        (["build/handler.py", "node_modules/a/handler.js", ".git/a/handler"], {"build"}),
        (["env/pyvenv.cfg", "env/lib/a/handler.py", "notes/README.md"], set()),
    ],
)
def test_subdirectories_and_dependencies_of_a_function_are_not_functions(tmp_path, files, sources):
    write(tmp_path, files)
    functions = scaffold_project(tmp_path, {})["functions"]
    assert {entry["source"] for entry in functions.values()} == sources


@pytest.mark.parametrize(
    ("line", "is_function"), [("COPY a b", False), ("CMD a", True), ("EXPOSE 80", True)]
)
def test_an_app_s_directory_that_only_configures_an_image_is_left_out(tmp_path, line, is_function):
    write(tmp_path, ["nginx/Dockerfile"])
    (tmp_path / "nginx/Dockerfile").write_text(f"FROM nginx\n{line}")
    (tmp_path / "Procfile").write_text("web: serve")
    warnings: list[str] = []
    functions = scaffold_project(tmp_path, {}, warn=warnings.append)["functions"]
    assert ("nginx" in functions) == is_function
    assert any("nginx is left out" in warning for warning in warnings) != is_function


def test_links_are_followed_once(tmp_path):
    write(tmp_path, ["shop/b/handler.py", "elsewhere/handler.py"])
    for name, target in {"a": "b", "c": "../elsewhere", "loop": ".", "up": ".."}.items():
        (tmp_path / "shop" / name).symlink_to(target)
    functions = scaffold_project(tmp_path / "shop", {})["functions"]
    assert [entry["source"] for entry in functions.values()] == ["b", "c"]


@pytest.mark.parametrize(
    "text",
    [
        "# Why.\ncommand: serve  # how\nenv: {A: '${A}'}\n",
        "---\ndescription: |\n  one\n\n  two\n",
        "\ufefftimeout: 5s\r\nport: 80\r\n",
        "",
    ],
)
def test_a_function_s_own_file_becomes_its_entry_with_comments_and_variables(tmp_path, text):
    file = tmp_path / "funker.yaml"
    file.write_text(text, "utf-8")
    content = scaffold_project(tmp_path, {})
    converted = with_own_settings(content, file, dump=as_yaml)
    (entry,) = Document(file, text=converted).content["functions"].values()
    assert entry == {"source": ".", **(Document(file).content or {})}
    assert all(fragment in converted for fragment in re.findall(r"# \w+|\$\{A\}", text))


@pytest.mark.parametrize("text", ['{"timeout": "5s"}', "x-a: &a 5s\ntimeout: *a\n"])
def test_a_file_that_would_change_its_meaning_isn_t_converted(tmp_path, text):
    file = tmp_path / "funker.yaml"
    file.write_text(text)
    with pytest.raises(FileError, match="can't become a project's file"):
        with_own_settings(scaffold_project(tmp_path, {}), file, dump=as_yaml)
