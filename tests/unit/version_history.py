"""A function's versions, as deploys would have left them."""

from __future__ import annotations

from dataclasses import replace

from funker.backends.models import DeployedFunction
from funker.spec import FunctionSpec
from funker.spec.versions import DeployInfo, Version, running_version, with_version_labels

ANN = DeployInfo(by="ann@laptop")


class History:
    """The versions of a function, newest first. Version 1 is there from the start."""

    def __init__(self) -> None:
        self.versions: list[Version] = []
        self.deploy("good")

    def deploy(self, code: str, about: DeployInfo = ANN, back_to: int = 0, **fields) -> float:
        """Add a version, and return its Unix time."""
        spec = FunctionSpec(name="add", image=f"sha256:{code}", **fields)
        self.spec = with_version_labels(spec, self.versions, about, back_to=back_to)
        self.versions.insert(0, running_version(self.spec, 0.0))
        return self.versions[0].at

    def seen(self, **state) -> DeployedFunction:
        function = DeployedFunction(spec=self.spec, labels=self.spec.labels, wanted=1, running=1)
        return replace(function, **state)
