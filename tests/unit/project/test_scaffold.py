"""The functions that `funker init` finds."""

from __future__ import annotations

from pathlib import Path

from funker.project.scaffold import scaffold_project


def test_each_directory_becomes_a_function_or_gets_a_warning(tmp_path: Path) -> None:
    for name in ("Report", "API", "api", "old/api", "请求"):
        (tmp_path / name).mkdir(parents=True)
        (tmp_path / name / "handler.py").touch()
    warnings: list[str] = []
    content = scaffold_project(tmp_path, {}, warn=warnings.append)
    assert content["functions"] == {
        "api": {"source": "api", "hide_errors": True},
        "report": {"source": "Report", "hide_errors": True},
    }
    left_out = {Path(warning.partition(" is left out")[0]) for warning in warnings}
    assert left_out == {tmp_path / name for name in ("API", "old/api", "请求")}
