"""A small repository with a copy of the scripts, in which tests run `scripts/test`."""

import os
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
PYPROJECT = """
[tool.hatch]
[tool.pytest.ini_options]
pythonpath = ["scripts"]
addopts = "-p xdist.plugin"
"""


@dataclass(frozen=True)
class Project:
    root: Path

    def write(self, path, text):
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def git(self, *words):
        author = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
        subprocess.run(["git", "-C", self.root, *author, *words], check=True)

    def commit(self):
        self.git("add", ".")
        self.git("commit", "-qm", "Change")

    def run(self, *words):
        """Run `scripts/test`, and return its exit code and the lines of its output."""
        ours = ("PYTEST_", "FUNKER_TEST")
        env = {name: value for name, value in os.environ.items() if not name.startswith(ours)}
        env["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"  # saves a second in each process
        command = [sys.executable, "scripts/test", *words]
        done = subprocess.run(command, cwd=self.root, env=env, capture_output=True, text=True)
        print(done.stdout, done.stderr)
        return done.returncode, (done.stdout + done.stderr).splitlines()


@pytest.fixture
def project(tmp_path):
    project = Project(tmp_path)
    shutil.copytree(ROOT / "scripts", tmp_path / "scripts")
    for file in (".gitignore", ".node-version", ".python-version", "tests/selection.toml"):
        project.write(file, (ROOT / file).read_text())
    for file in ("constraints.txt", "tests/records/durations.tsv"):
        project.write(file, "")
    project.write("pyproject.toml", PYPROJECT)
    # This virtualenv counts as up to date, and runs the Python of the current one.
    project.write(".venv/bin/python", f'#!/bin/sh\nexec "{sys.executable}" "$@"\n')
    (tmp_path / ".venv/bin/python").chmod(0o755)
    stamp = "import workspace; workspace.STAMP.write_text(workspace._fingerprint())"
    subprocess.run([sys.executable, "-c", stamp], cwd=tmp_path / "scripts", check=True)
    project.git("init", "-q", "--initial-branch=main")
    project.commit()
    return project
