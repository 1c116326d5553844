"""Jobs of callers in stacks, where several functions have the same short name."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest

import funker
from tests.integration.router.conftest import router
from tests.integration.router.router_process import RouterProcess
from tests.waiting import SHORT_TIMEOUT_S

__all__ = ["router"]

NAME = "import os\ndef handle(**_): return os.environ['FUNKER_FUNCTION']"


@pytest.fixture
def _job_service(
    router: RouterProcess, environment: Mapping[str, str], tmp_path: Path
) -> Iterator[None]:
    """The process that serves `funker.jobs`."""
    variables = {
        "FUNKER_ROUTER": router.address,
        "FUNKER_ROUTER_KEY_FILE": str(tmp_path / "router-key"),
        "FUNKER_STORE": str(tmp_path / "jobs.db"),
    }
    command = [sys.executable, "-m", "funker.jobs"]
    with subprocess.Popen(command, env={**environment, **variables}) as process:
        yield
        process.terminate()


@pytest.mark.usefixtures("_job_service")
def test_a_job_keeps_the_function_of_its_caller_s_stack(
    router: RouterProcess, start_replica: Callable[..., Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    blog_only = {"blog_name": {"names": ["name"]}}
    both = {**blog_only, "shop_name": {"names": ["name"]}}
    router.send_catalogue(**blog_only)
    from_outside = funker.function("name").later(delay=1, callback="name").submit()
    router.send_catalogue(**both)
    router.wait_for_status("shop_name", names=["name"])
    for name in both:
        start_replica(NAME, name=name, **router.variables)
    monkeypatch.setenv("FUNKER_SERVICE", "shop_front")
    from_shop = funker.submit("name")
    assert from_shop.status()["function"] == "shop_name"
    assert from_shop.result(SHORT_TIMEOUT_S) == "shop_name"
    assert from_outside.result(SHORT_TIMEOUT_S) == "blog_name"
