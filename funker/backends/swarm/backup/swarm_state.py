"""The description of a swarm in an archive, and which of its objects belong to a backup. Pure.

Specs are stored as the Docker API returns them, so that they keep what no deploy would write, such
as the settings of functions in stack files. Lists are ordered oldest first.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Container, Iterable, Iterator, Mapping
from typing import Annotated, Any, Self

from pydantic import AfterValidator, BaseModel

from funker.backends.installation_format import FIRST_FORMAT
from funker.backends.labelled_store import VERSION_LABEL
from funker.backends.swarm.engine.objects import Service
from funker.backends.swarm.services import service_reader

#: The name of the member with the `SwarmState`. It precedes all others.
STATE_MEMBER = "swarm.json"
#: The directory with a file for each secret.
SECRETS = "secrets"
#: The name of the output of `docker save`, which is split into parts.
IMAGES = "images.tar"
#: The components whose volumes belong to a backup. Each volume is named after its component.
VOLUME_COMPONENTS = ("jobs", "caddy", "registry")


def _named(spec: dict[str, Any]) -> dict[str, Any]:
    if not isinstance(spec.get("Name"), str):
        raise ValueError("a spec needs a name")
    return spec


Spec = Annotated[dict[str, Any], AfterValidator(_named)]


class SwarmState(BaseModel, frozen=True):
    #: The settings of `funker up`, by variable.
    settings: dict[str, str]
    #: The host names of the nodes, by ID.
    nodes: dict[str, str]
    #: The networks that functions and the controller are attached to, by ID.
    networks: dict[str, Spec]
    #: Without their content.
    secrets: list[Spec]
    configs: list[Spec]
    #: The functions.
    services: list[Spec]
    #: The images in the archive: the name under which each was saved, by its reference in specs.
    images: dict[str, str]
    #: The components whose volumes belong to the archive. Its summary names those that have failed.
    volumes: list[str]

    #: The name of each of those volumes. Missing up to release 0.4.0.
    volume_names: dict[str, str] = {}

    #: The installation's format number. It is missing up to release 0.4.0.
    format: int = FIRST_FORMAT

    # These fields are missing up to release 0.2.0-5.
    #: The gateway's labels, networks and replica count, which an operator may have changed.
    gateway: dict[str, Any] | None = None
    #: The saved `funker up --image`, if a registry has that image.
    controller_image: dict[str, str] | None = None

    def without(self, failed: Container[str]) -> Self:
        """Leave out the components whose volumes have these names."""
        lost = {name for name, volume in self.volume_names.items() if volume in failed}
        return self.model_copy(update={"volumes": [c for c in self.volumes if c not in lost]})


def with_registry_image(
    settings: Mapping[str, str], image: str, *, archived: Container[str]
) -> dict[str, str]:
    """Add the image that the registry runs. An upgrade keeps it, whatever the saved setting says.

    A saved name stays only if a restore could neither pull nor load that image.
    """
    running = {"FUNKER_REGISTRY_IMAGE": image}
    return {**settings, **running} if "@" in image or image in archived else {**running, **settings}


def is_funkers(spec: Mapping[str, Any]) -> bool:
    """Whether Funker has created this secret or config."""
    return any(label.startswith("funker.") for label in spec.get("Labels") or {})


def mounted_names(kind: str, services: Iterable[Service]) -> set[str]:
    """Return the names of the services' secrets or configs. `kind` is `Secret` or `Config`."""
    return {name for service in services for name in service_reader.mounted_names(service, kind)}


def is_version(config: Mapping[str, Any]) -> bool:
    return VERSION_LABEL in (config.get("Labels") or {})


def version_specs(configs: Iterable[Mapping[str, Any]]) -> Iterator[dict[str, Any]]:
    """Yield the function spec of each stored version, as JSON values."""
    for config in filter(is_version, configs):
        try:
            yield dict(json.loads(base64.b64decode(config["Data"]))["spec"])
        except ValueError, TypeError, KeyError:  # edited by hand
            continue


def names_in_versions(versions: Iterable[Mapping[str, Any]], field: str, key: str) -> set[str]:
    """Return the names of the versions' `secrets`, `configs` or `networks`."""
    return {entry[key] for version in versions for entry in version.get(field) or ()}
