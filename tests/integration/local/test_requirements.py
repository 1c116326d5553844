"""Virtual environments for functions with requirements. No network."""

from __future__ import annotations

import contextlib
import shutil
import threading
from pathlib import Path

import pytest

from funker.backends.local.builder.dependencies import RequirementsFailed
from funker.protocol.errors import FunctionError
from tests.waiting import until

HANDLER = """
import greeting, sys

def handle(name):
    return [greeting.of(name), sys.prefix]
"""

#: Builds a wheel with the standard library alone, so that pip needs no network.
BUILD = """
import zipfile

def build_wheel(directory, config_settings=None, metadata_directory=None):
    info = "greeting-1.0.dist-info"
    name = "greeting-1.0-py3-none-any.whl"
    with zipfile.ZipFile(f"{directory}/{name}", "w") as wheel:
        wheel.write("greeting.py")
        wheel.writestr(f"{info}/METADATA",
                       "Metadata-Version: 2.1\\nName: greeting\\nVersion: 1.0\\n")
        wheel.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\\nRoot-Is-Purelib: true\\n"
                       "Tag: py3-none-any\\n")
        wheel.writestr(f"{info}/RECORD", "")
    return name
"""

PROJECT = """
[project]
name = "greeting"
version = "1.0"

[build-system]
requires = []
build-backend = "backend"
backend-path = ["."]
"""


@pytest.fixture
def running_machine(shared_machine):
    """One controller for all of these tests."""
    return shared_machine


def _source(machine, word: str = "Hello") -> Path:
    source: Path = machine.write(HANDLER, requirements_txt="./greeting\n")
    package = source / "greeting"
    package.mkdir(exist_ok=True)
    (package / "pyproject.toml").write_text(PROJECT)
    (package / "backend.py").write_text(BUILD)
    (package / "greeting.py").write_text(f"def of(name): return '{word} ' + name\n")
    return source


def test_requirements_are_installed_once_for_their_content(running_machine) -> None:
    source = _source(running_machine)
    running_machine.deploy_source(source)
    greeting, prefix = running_machine.call(name="you")
    assert greeting == "Hello you"
    assert (
        Path(prefix).parent == Path(running_machine.environ["XDG_CACHE_HOME"]) / "funker" / "envs"
    )
    running_machine.deploy_source(source, "other")
    assert running_machine.call("other", name="all") == ["Hello all", prefix]


def test_a_package_beside_the_handler_may_be_editable_and_the_file_from_windows(
    running_machine,
) -> None:
    source = _source(running_machine)
    (source / "requirements.txt").write_bytes("-e greeting/\r\n".encode("utf-16"))
    running_machine.deploy_source(source)
    assert running_machine.call(name="you")[0] == "Hello you"


def test_only_lists_of_requirements_are_changed_not_a_packages_own_text(running_machine) -> None:
    source = _source(running_machine)
    (source / "requirements.txt").write_text("-r lists/more.txt\n")
    (source / "lists").mkdir()
    (source / "lists/more.txt").write_text("--editable=./greeting\n")
    package = source / "greeting"
    (package / "words.txt").write_text("-e stays")
    (package / "backend.py").write_text(
        BUILD.replace(
            'wheel.write("greeting.py")', 'wheel.write("greeting.py"); wheel.write("words.txt")'
        )
    )
    (package / "greeting.py").write_text(
        "from pathlib import Path\n"
        "def of(name): return Path(__file__).with_name('words.txt').read_text()\n"
    )
    running_machine.deploy_source(source)
    assert running_machine.call(name="you")[0] == "-e stays"


def test_missing_requirements_are_installed_again(running_machine) -> None:
    running_machine.deploy_source(_source(running_machine))
    _, prefix = running_machine.call(name="you")
    running_machine.until_free()  # the next replica must not load the packages while they disappear
    shutil.rmtree(Path(prefix) / "bin")
    assert [running_machine.call(name=str(number)) for number in range(2)] == [
        ["Hello 0", prefix],
        ["Hello 1", prefix],
    ]


def test_a_changed_requirement_is_installed_again(running_machine) -> None:
    running_machine.deploy_source(_source(running_machine))
    first = running_machine.call(name="you")
    running_machine.deploy_source(_source(running_machine, "Goodbye"))
    second = running_machine.call(name="you")
    assert second[0] == "Goodbye you"
    assert second[1] != first[1]


def test_two_deploys_at_once_install_once(running_machine) -> None:
    source = _source(running_machine, "Hello both")
    errors: list[BaseException] = []

    def deploy(name: str) -> None:
        try:
            running_machine.deploy_source(source, name)
        except BaseException as error:  # noqa: BLE001 - asserted below
            errors.append(error)

    threads = [threading.Thread(target=deploy, args=[name]) for name in ("one", "two")]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert not errors
    assert running_machine.call("one", name="a")[1] == running_machine.call("two", name="a")[1]


def test_the_error_of_a_failed_installation_has_pips_output(machine) -> None:
    source = machine.write(HANDLER, requirements_txt="./nowhere\n")
    with pytest.raises(RequirementsFailed, match="nowhere") as failed:
        machine.deploy_source(source)
    assert "nowhere" in failed.value.output
    machine.write(HANDLER, requirements_txt="")


def test_an_incomplete_environment_is_created_again(running_machine) -> None:
    source = _source(running_machine)
    running_machine.deploy_source(source)
    prefix = Path(running_machine.call(name="you")[1])
    (prefix / ".complete").unlink()
    (prefix / "bin" / "python3").unlink()
    running_machine.deploy_source(source, "other")
    assert running_machine.call("other", name="all")[0] == "Hello all"


def test_a_running_replica_is_replaced_when_its_packages_are_deleted(running_machine) -> None:
    code = "import sys\ndef handle(late=False):\n"
    code += "    return __import__('greeting').of('you') if late else sys.prefix\n"
    source = _source(running_machine, "Welcome")
    (source / "handler.py").write_text(code)
    running_machine.deploy_source(source, isolation="process")
    shutil.rmtree(running_machine.call())

    def late_import_works() -> bool:
        with contextlib.suppress(FunctionError):
            return bool(running_machine.call(late=True) == "Welcome you")
        return False

    until(late_import_works, "the packages", within=90)
