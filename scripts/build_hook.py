"""Hatchling's build hook: records the commit in the wheel and the source distribution."""

import runpy
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class RecordCommit(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        self._directory = tempfile.TemporaryDirectory()  # a build must not change the clone
        if version == "editable":  # it runs from the clone, whose commit changes
            return
        module = runpy.run_path(str(Path(self.root, "funker/packaged/source_commit.py")))
        file = Path(self._directory.name, "commit.txt")
        file.write_text(f"{module['find']()}\n", encoding="utf-8")
        build_data["force_include"][str(file)] = module["FILE"]

    def finalize(self, *_: object) -> None:
        self._directory.cleanup()
