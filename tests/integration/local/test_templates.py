"""Each template goes through the commands of a first day, alone or inside a project."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from funker.cli.commands.new import Language
from funker_runtime.storage import kept_copies
from tests.integration.local.dev_process import dev_processes, request
from tests.ports import free_port

#: Seconds for a first build, which downloads and compiles the template's dependencies.
BUILD_TIMEOUT_S = 300


class Template(NamedTuple):
    program: str
    #: A replacement in a file, after which the response contains `Edited`.
    edit: tuple[str, str, str]
    test_command: str
    #: None for a web app, which gets a GET.
    body: str | None = "# Hello"


PYTEST = "uv pip install -q --target .packages -r requirements.txt && PYTHONPATH=.packages pytest"
NPM_TEST = "npm install --silent && npm test"
NAME = '{"name": "Ada"}'
TEMPLATES = {
    "bash": Template("jq", ("handler.sh", "Hello", "Edited"), "bash test.sh", NAME),
    "express": Template("node", ("server.mjs", "Hello", "Edited"), NPM_TEST, None),
    "fastapi": Template("python3", ("main.py", "Hello", "Edited"), PYTEST, None),
    "go": Template("go", ("main.go", "Convert(markdown", 'Convert([]byte("Edited")'), "go test"),
    "java": Template(
        "mvn", ("src/main/java/Handler.java", "Hello", "Edited"), "mvn -q -B test", NAME
    ),
    "javascript": Template("node", ("handler.mjs", "String(text)", "'Edited'"), NPM_TEST),
    "php": Template(
        "composer",
        ("handler.php", "stream_get_contents(STDIN)", "'Edited'"),
        "composer install -q && php test.php",
    ),
    "python": Template("python3", ("handler.py", "markdown(text)", "markdown('Edited')"), PYTEST),
    "ruby": Template(
        "bundle",
        ("handler.rb", "$stdin.read", "'Edited'"),
        "export BUNDLE_PATH=.gems && bundle install --quiet && bundle exec ruby test_handler.rb",
    ),
    "rust": Template(
        "cargo", ("src/main.rs", "Parser::new(markdown)", 'Parser::new("Edited")'), "cargo test -q"
    ),
    "typescript": Template("node", ("handler.ts", "String(text)", "'Edited'"), NPM_TEST),
}
#: The Debian packages of the libraries that don't come from PyPI or npm. The language's script in
#: `debian_libraries` makes a template use them instead of a download.
DEBIAN_LIBRARIES = {
    "go": "golang-github-yuin-goldmark-dev",
    "java": "junit4 libgoogle-gson-java libsurefire-java libmaven-compiler-plugin-java "
    "libmaven-jar-plugin-java libmaven-resources-plugin-java libmaven-shade-plugin-java",
    "php": "php-parsedown",
    "ruby": "ruby-kramdown ruby-minitest",
    "rust": "librust-pulldown-cmark-dev",
}
#: Settings in which a temporary function differs by design.
TEMPORARY = ("labels", "watch", "scale")
#: The templates that are tried inside a project. The layout is handled alike for all languages.
IN_A_PROJECT = ("express", "go", "javascript", "python", "ruby")


def test_the_table_has_every_template():
    assert {*TEMPLATES} == {*Language}


@pytest.mark.parametrize(
    ("language", "layout"),
    [(language, "project" if language in IN_A_PROJECT else "alone") for language in TEMPLATES],
)
def test_from_a_template_to_a_second_deploy(machine, language, layout):
    template = TEMPLATES[language]
    machine.environ["PATH"] = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    if not shutil.which(template.program, path=machine.environ["PATH"]) and "CI" not in os.environ:
        pytest.skip(f"there is no {template.program} on PATH")
    packages = DEBIAN_LIBRARIES.get(language, "").split()
    if not all(Path("/usr/share/doc", package).exists() for package in packages):
        pytest.skip(f"needs the Debian packages {' '.join(packages)}")
    root = machine.sources / "work"
    root.mkdir()
    source = root / "demo"
    cwd, target = (source, ()) if layout == "alone" else (root, ("demo",))

    def funker(*words, **options):
        return machine.funker.ok(*words, **{"cwd": cwd, "timeout": BUILD_TIMEOUT_S, **options})

    def settings(**variables):
        """Return the settings of the running function that every command must apply."""
        listed = json.loads(funker("inspect", "demo", "--json", env=variables).stdout)
        details = listed[0] if isinstance(listed, list) else listed
        details["settings"]["env"].pop(kept_copies.VARIABLE, None)  # only `dev` keeps databases
        return {name: value for name, value in details["settings"].items() if name not in TEMPORARY}

    def shell(script, directory):
        subprocess.run(["sh", "-ec", script], cwd=directory, env=machine.environ, check=True)

    funker("new", "--lang", language, "demo", cwd=root)
    if packages:
        shell((Path(__file__).parent / "debian_libraries" / f"{language}.sh").read_text(), source)
    with (source / "funker.yaml").open("a") as file:
        file.write("timeout: 45s\n")
    configured = json.loads(funker("config", "--json", cwd=source).stdout)["functions"]["demo"]
    funker("init")
    after_init = json.loads(funker("config", "--json").stdout)["functions"]
    assert after_init == {"demo": configured | {"source": after_init["demo"]["source"]}}

    # The tests install packages, so they get a copy.
    shell(template.test_command, shutil.copytree(source, machine.sources / "copy"))

    headers = {"Content-Type": "application/json" if template.body == NAME else "text/plain"}
    with dev_processes(machine.environ, machine.sources) as dev:
        server = dev(*target, cwd=cwd)
        server.url_of("demo", within=BUILD_TIMEOUT_S)
        assert "Hello" in server.call("demo", template.body, headers=headers)
        file, old, new = template.edit
        with server.printing("demo is up again", within=BUILD_TIMEOUT_S):
            (source / file).write_text((source / file).read_text().replace(old, new))
        assert "Edited" in server.call("demo", template.body, headers=headers)
        server.wait_for("Dashboard: ")
        in_dev = settings(FUNKER_STATE_DIR=re.search(r"FUNKER_STATE_DIR=(\S+)", server.output)[1])

    if template.body is not None:
        assert "Edited" in funker("run", *target, "--call", template.body).stdout
    else:
        with dev_processes(machine.environ, machine.sources, command="run") as run:
            assert "Edited" in run("-r", *target, cwd=cwd).call("demo")

    funker("up", "--backend", "local", "--http", str(free_port()))
    deployed = funker("deploy")
    in_production = settings()
    if template.program == "node":  # only this image has NODE_ENV=production
        for field in ("image", "image_name"):
            assert in_production.pop(field) != in_dev.pop(field)
    assert in_dev["may_call"] == ["demo", "funker.jobs"]
    assert in_production == in_dev | {"may_call": ["*", "funker.jobs"]}
    assert in_dev["timeout"] == 45
    url = re.search(r"^  (http://\S+) +# demo: private", deployed.stderr, re.M)[1]
    assert request(url, template.body, headers=headers)[0] == 401
    assert "1 function unchanged" in funker("deploy").stderr

    (source / file).write_text((source / file).read_text().replace("Edited", "Again"))
    assert "# demo: public" in funker("deploy", "--public").stderr
    status, text = request(url, template.body, headers=headers)
    assert (status, "Again" in text) == (200, True), text
