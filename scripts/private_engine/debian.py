"""Unpacks a Debian release into a cache, once per machine.

The lab takes the base image and the Docker engine from this release, whatever release the machine
itself runs.
"""

from __future__ import annotations

import os
import platform
import shutil
from dataclasses import dataclass
from pathlib import Path

from private_engine.commands import run, say
from private_engine.errors import NotPossible

#: Shared by all labs on this machine.
CACHE = Path("/var/lib/funker-lab/cache")
#: The default release. FUNKER_LAB_DEBIAN names another.
DEFAULT_RELEASE = "trixie"
#: The packages of `python:3-slim`, and tini.
IMAGE_PACKAGES = "ca-certificates,netbase,tzdata,tini"
#: Funker's version of Python. Debian's is older, so the image gets conda-forge's.
PYTHON = (Path(__file__).parents[2] / ".python-version").read_text().strip()
#: Left out as in `python:3-slim`. Each new lab imports the image, so the image stays small.
NOT_IN_IMAGE = (
    *("./dev/*", "./proc/*"),
    *("./var/cache/apt/archives/*", "./var/lib/apt/lists/*"),
    *("./usr/share/doc/*", "./usr/share/locale/*"),
    *("./usr/local/conda-meta", "./usr/local/share/man", "./usr/local/lib/*.a"),
    # debootstrap copies the machine's host name and resolvers. Engines write their own.
    *("./etc/hostname", "./etc/resolv.conf"),
)
ENGINE_PACKAGES = "docker.io iptables procps"
#: Releases that have no package of buildx. Tests on them use the classic builder.
WITHOUT_BUILDX = ("bookworm",)
CERTIFICATES = Path("/etc/ssl/certs/ca-certificates.crt")
PIP_SETTINGS = f"[global]\ncert = {CERTIFICATES}\n"
#: Package lists of Debian testing expire after a week, and a mirror's lists may be older.
APT_SETTINGS = 'Acquire::Check-Valid-Until "false";\n'
#: The debootstrap script for all releases. An older debootstrap has no script for the newest
#: release.
SCRIPT = "sid"
#: Releases whose engines use Docker's own image store. Newer engines store images in containerd.
CLASSIC_STORE = ("bookworm", "trixie")
#: Runs a command with separate mounts and processes. The kernel kills them when we die.
ISOLATED = (
    *("setpriv", "--pdeathsig", "KILL"),
    *("unshare", "--mount", "--propagation", "private", "--pid", "--fork", "--kill-child"),
)
#: Installs packages in the release. Arguments: the root directory, the packages. Starts no
#: services.
INSTALL = """
set -e
mount -t proc proc "$1/proc"
cp /etc/resolv.conf "$1/etc/resolv.conf"
printf '#!/bin/sh\nexit 101\n' >"$1/usr/sbin/policy-rc.d"
chmod +x "$1/usr/sbin/policy-rc.d"
chroot "$1" apt-get update -qq
chroot "$1" apt-get install --yes -qq --no-install-recommends $2
"""
#: Part of the cached directory's name. Raise the version when this module writes other contents.
VERSION = 3


@dataclass(frozen=True)
class Release:
    """A Debian release by code name, such as `trixie`, and the paths of its parts."""

    name: str

    @classmethod
    def wanted(cls, otherwise: str = DEFAULT_RELEASE) -> Release:
        """Return the release that FUNKER_LAB_DEBIAN names, else `otherwise`."""
        return cls(os.environ.get("FUNKER_LAB_DEBIAN") or otherwise)

    @property
    def directory(self) -> Path:
        return CACHE / f"{self.name}-{platform.machine()}-{PYTHON}-{VERSION}"

    @property
    def image(self) -> Path:
        """The base image's file system as a tar file."""
        return self.directory / "image.tar"

    @property
    def programs(self) -> Path:
        """The release's /usr directory, with a Docker engine."""
        return self.directory / "usr"

    @property
    def plugins(self) -> Path:
        """The directory with `docker-buildx`, which also runs outside the release."""
        return self.programs / "libexec/docker/cli-plugins"

    @property
    def has_containerd_store(self) -> bool:
        """Whether the release's engine stores images in containerd, as current engines do."""
        return self.name not in CLASSIC_STORE

    def provide(self) -> None:
        """Unpack the release, unless the cache has it."""
        if self.directory.exists():
            return
        if not shutil.which("micromamba"):
            raise NotPossible(
                f"the lab's base image gets Python {PYTHON} from conda-forge",
                hint="install micromamba",
            )
        say(f"unpacking Debian {self.name} with its engine (once, about two minutes)")
        staging = self.directory.with_suffix(".new")
        shutil.rmtree(staging, ignore_errors=True)
        root = staging / "root"
        root.mkdir(parents=True)
        packages = f"--include={IMAGE_PACKAGES}"
        usual_mirror = ""
        run(
            *(*ISOLATED, "debootstrap", "--variant=minbase", packages),
            *(self.name, str(root), usual_mirror, SCRIPT),
        )
        _install_python(root)
        _make_image(root, staging / self.image.name)
        shutil.rmtree(root / "usr/local")  # the engine needs no Python
        quiet = {**os.environ, "DEBIAN_FRONTEND": "noninteractive"}
        buildx = "" if self.name in WITHOUT_BUILDX else " docker-buildx"
        run(*ISOLATED, "sh", "-c", INSTALL, "sh", str(root), ENGINE_PACKAGES + buildx, env=quiet)
        (root / "usr").rename(staging / self.programs.name)
        shutil.rmtree(root)
        # Rename in one step, so that a crash never leaves half a release in the cache.
        staging.rename(self.directory)


def _install_python(root: Path) -> None:
    """Install Python and pip in /usr/local, where official images have them."""
    prefix = root / "usr/local"
    shutil.rmtree(prefix)
    run(
        *("micromamba", "create", "--quiet", "--yes", "--always-copy", "--channel=conda-forge"),
        *("--prefix", str(prefix), "--relocate-prefix=/usr/local", f"python={PYTHON}", "pip"),
    )
    # Python finds its own copies of OpenSSL and others. Debian's programs must not find them.
    (root / "etc/ld.so.conf.d/libc.conf").unlink()
    (prefix / "ssl/cacert.pem").unlink()
    (prefix / "ssl/cacert.pem").symlink_to(CERTIFICATES)


def _make_image(root: Path, tar: Path) -> None:
    """Pack the file system, with this machine's certificates for apt and pip."""
    (root / "etc/apt/apt.conf.d/99-lab").write_text(APT_SETTINGS)
    if CERTIFICATES.exists():
        shutil.copyfile(CERTIFICATES, root / CERTIFICATES.relative_to("/"))
        (root / "etc/pip.conf").write_text(PIP_SETTINGS)
    excluded = [f"--exclude={pattern}" for pattern in NOT_IN_IMAGE]
    run("tar", "-C", str(root), *excluded, "-cf", str(tar), ".")
