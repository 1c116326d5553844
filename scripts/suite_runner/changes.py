"""The end-to-end tests of each part of the source, for `scripts/test changed`."""

from __future__ import annotations

from collections.abc import Sequence
from fnmatch import fnmatchcase
from pathlib import PurePosixPath

from suite_runner.plan import SELECTION, is_below
from suite_runner.reports import is_document, is_test_file


def tests_of(changed: str, test_files: Sequence[str]) -> list[str]:
    """Return the test files for a changed file. All paths are relative to the clone."""
    if is_document(changed):
        return [file for file in test_files if is_below(file, SELECTION["manual"])]
    if changed.startswith("tests/"):
        return _tests_beside(changed, test_files)
    patterns = [
        f"tests/{tests}*"
        for source, all_tests in SELECTION["tests_of"].items()
        if fnmatchcase(changed, f"{source}*")
        for tests in all_tests
    ]
    if changed.startswith(("funker/", "runtime/")):
        package, module = changed.split("/")[1], PurePosixPath(changed).stem
        mirrors = ("simulation/*", f"unit/{package}/*", f"integration/{package}/*")
        patterns += [f"tests/{tests}" for tests in (*mirrors, f"*/test_{module}.py")]
    return [file for file in test_files if any(fnmatchcase(file, each) for each in patterns)]


def _tests_beside(changed: str, test_files: Sequence[str]) -> list[str]:
    """Return a test file itself, or the tests in the nearest directory of a helper that has any."""
    if is_test_file(changed):
        return [changed] if changed in test_files else []
    for directory in PurePosixPath(changed).parents[:-2]:  # without `tests` itself
        if files := [file for file in test_files if is_below(file, [str(directory)])]:
            return files
    return []
