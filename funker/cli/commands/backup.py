"""`funker backup` and `funker restore`: encrypted archives of a backend's whole state."""

from __future__ import annotations

import contextlib
import functools
import os
import sys
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from funker.backends.controller_settings import CONTROLLER_SETTINGS
from funker.cli import migrated, options, output
from funker.cli.commands.up import print_changes
from funker.cli.exit_codes import UsageError
from funker.cli.output import Format, as_data
from funker.cli.progress_bar import progress_bar
from funker.cli.session import Session, backend_of
from funker.progress_log import report_progress
from funker.protocol.errors import FunkerError

if TYPE_CHECKING:
    from funker.backends.interfaces.backups import BackupManager
    from funker.backends.interfaces.controller import ControllerManager
    from funker.backup.archive_format import ArchiveInfo, Summary
    from funker.backup.reader import Archive

#: The archive name that stands for stdout.
_STDOUT = "-"
_PAUSE_NOTICE = (
    "jobs and schedules are paused, because they may have run since then. "
    "Check `funker jobs ls`, then run `funker up --resume`."
)
_KEY_HELP = "The file with the private key, from `funker backup --new-key`."


def backup(
    ctx: typer.Context,
    archive: Annotated[
        str | None,
        typer.Argument(
            metavar="[ARCHIVE]",
            help="The file to write, or - for stdout. --verify also takes a directory or a "
            "bucket's URL, for its newest scheduled backup.",
        ),
    ] = None,
    new_key: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            help="Write a new private key to this file, and encrypt backups for it from now on.",
        ),
    ] = None,
    recipient: Annotated[
        str | None,
        typer.Option(
            metavar="KEY", help="Encrypt this backup for another age public key, such as age1ql3z…"
        ),
    ] = None,
    no_images: Annotated[
        bool, typer.Option("--no-images", help="Leave out the functions' images. Swarm only.")
    ] = False,
    verify: Annotated[
        bool, typer.Option("--verify", help="Check an existing archive. Needs --key.")
    ] = False,
    key: Annotated[Path | None, typer.Option(metavar="FILE", help=_KEY_HELP)] = None,
    format: options.Output = None,
    json: options.Json = False,
) -> None:
    """Write an encrypted backup of functions and the controller.

    It has the functions, versions, keys, secrets, volumes, jobs, certificates and images. Functions
    and jobs keep running. Create a key first, once, with --new-key. To schedule backups, use
    `funker up --backup`.
    """
    output_format = options.resolve_format(format, json, default=Format.TABLE)
    if verify:
        if archive is None or key is None or new_key or recipient or no_images:
            hint = "Write it like `funker backup --verify shop.age --key backup.key`."
            raise UsageError("--verify takes an archive and --key, and nothing else", hint=hint)
        _verify(archive, key, output_format)
        return
    if key is not None:
        hint = "A backup needs no private key. To check an archive, add --verify."
        raise UsageError("--key needs --verify", hint=hint)
    if new_key and recipient:
        raise UsageError("--new-key and --recipient exclude each other", hint="Choose one key.")
    if archive is None and new_key is None:
        raise UsageError("no archive was named", hint="Write it like `funker backup shop.age`.")
    if archive is not None and "://" in archive:
        hint = "Write a file, or schedule backups to the bucket: `funker up --backup URL`."
        raise UsageError("only scheduled backups go to a bucket", hint=hint)
    if archive == _STDOUT and (sys.stdout.isatty() or output_format is not Format.TABLE):
        hint = "Redirect it to a file or a program, and leave out -o and --json."
        raise UsageError("stdout can't take the archive", hint=hint)
    backend = backend_of(ctx)
    if new_key is not None:
        public_key = _create_key(backend, new_key)
        if archive is None:
            output.data(
                output.render_one({"public_key": public_key}, output_format, key="public_key")
            )
    if archive is not None:
        info = _write(backend, Path(archive), recipient, images=not no_images)
        _report(archive, info, output_format)


def restore(
    ctx: typer.Context,
    archive: Annotated[
        str,
        typer.Argument(
            metavar="ARCHIVE",
            help="The backup to restore: a file, or a directory or a bucket's URL for its newest "
            "scheduled backup. A bucket needs FUNKER_BACKUP_LOGIN.",
        ),
    ],
    key: Annotated[Path, typer.Option(metavar="FILE", help=_KEY_HELP)],
    volumes: Annotated[
        list[str] | None,
        typer.Option(
            "--volume",
            metavar="NAME",
            help="Restore only this volume, while the rest keeps running.",
        ),
    ] = None,
    jobs: Annotated[
        bool, typer.Option("--jobs", help="Restore only the jobs, and leave them paused.")
    ] = False,
    node: Annotated[
        str | None,
        typer.Option(
            "--node",
            metavar="NODE",
            help="The new home for --volume and --jobs. By default it is the present one, if that "
            "is available. Swarm only.",
        ),
    ] = None,
    http: Annotated[
        str | None, typer.Option(metavar="PORT", help="Serve HTTP on another port than before.")
    ] = None,
    image: Annotated[
        str | None,
        typer.Option(
            "--image",
            envvar="FUNKER_IMAGE",
            metavar="IMAGE",
            help="The controller's image, as for `funker up`. Swarm only.",
        ),
    ] = None,
    base: Annotated[
        str | None,
        typer.Option(
            envvar="FUNKER_BASE",
            metavar="IMAGE",
            help="Build on another base image than before. Swarm only.",
        ),
    ] = None,
    subnet: Annotated[
        str | None,
        typer.Option(
            envvar="FUNKER_SUBNET",
            metavar="CIDR",
            help="Give the `funker` network another subnet than before. Swarm only.",
        ),
    ] = None,
    mtu: Annotated[
        int | None,
        typer.Option(
            envvar="FUNKER_MTU",
            metavar="BYTES",
            min=CONTROLLER_SETTINGS["FUNKER_MTU"].minimum,
            max=CONTROLLER_SETTINGS["FUNKER_MTU"].maximum,
            help="Give the networks another MTU than before, as for `funker up`. Swarm only.",
        ),
    ] = None,
    yes: options.Yes = False,
    format: options.Output = None,
    json: options.Json = False,
) -> None:
    """Restore a backup, and start the controller.

    Without --volume or --jobs, the swarm or state directory must be empty. Jobs and schedules stay
    paused until `funker up --resume`, because they may have run since the backup. If the restore is
    interrupted, run it again.
    """
    from funker.spec.parse.values import parse_address

    output_format = options.resolve_format(format, json, default=Format.TABLE)
    if http and http != "off":
        parse_address(http, field="http")
    session: Session = ctx.obj
    given = {
        "FUNKER_HTTP": http,
        "FUNKER_IMAGE": image,
        "FUNKER_BASE": base,
        "FUNKER_SUBNET": subnet,
        "FUNKER_MTU": str(mtu or ""),
    }
    if volumes or jobs:
        if http:
            raise UsageError("--http is only for a whole restore", hint="Use `funker up --http`.")
        lines = _restore_data(session, archive, key, volumes or [], node or "", jobs=jobs, yes=yes)
        print_changes(lines, output_format, if_unchanged="")
        return
    if node:
        raise UsageError("--node needs --volume or --jobs", hint="A whole restore uses this node.")
    # An override also takes precedence over FUNKER_PAUSED in the user's shell.
    overrides = {name: value for name, value in given.items() if value} | {"FUNKER_PAUSED": "1"}
    with _opened(archive, key, is_restore=True) as (location, opened):
        info = opened.info
        _require_backend(info.manifest.backend, session.backend_name())
        backend = session.backend()
        with _reading(opened):
            warnings = backend.import_archive(opened, overrides)
        for warning in warnings:
            output.warn(warning)
        changes = _start(session, backend, overrides)
        with _reading(opened):
            backend.finish_import(opened)
    created = _time(info)
    fields = {**_fields(location, info), "changes": changes, "warnings": warnings, "paused": True}
    lines = [
        *changes,
        f"restored the backup of {created}: {_contents(info)}",
        _PAUSE_NOTICE,
    ]
    output.data(as_data(fields, output_format) or "".join(f"{line}\n" for line in lines))
    _warn_of_omissions(info)


def _restore_data(
    session: Session,
    source: str,
    key: Path,
    volumes: list[str],
    node: str,
    *,
    jobs: bool,
    yes: bool,
) -> list[str]:
    """Restore volumes or the jobs into a running installation. Return a line for each change."""
    from funker.backup.errors import BackupError
    from funker.backup.volumes import members

    session.needs_same_release = True

    def lacks_jobs(summary: Summary) -> bool:
        return jobs and "jobs" not in summary.contents

    def is_usable(summary: Summary) -> bool:
        return summary.failed.keys().isdisjoint(volumes) and not lacks_jobs(summary)

    with _opened(source, key, is_usable, is_restore=True) as (_, opened):
        _require_backend(opened.info.manifest.backend, session.backend_name())
        restored = [volume.name for volume in members.named(opened, volumes)]
        restored += [members.job_store_name(opened.info.summary)] if jobs else []
        for name in restored:
            if given_up_at := opened.info.summary.given_up_at.get(name):
                at = datetime.fromtimestamp(given_up_at, UTC)
                output.warn(
                    f"the data that {name} had until {at:%Y-%m-%d %H:%M} UTC was given up. "
                    "To restore that, name an archive from before then"
                )
        if lacks_jobs(opened.info.summary):
            raise BackupError("the archive lacks the jobs", hint="Name an earlier archive.")
        names = ", ".join([*volumes, *(["the jobs"] if jobs else [])])
        output.confirm(f"Set {names} back to {_time(opened.info)}", yes=yes)
        backend = session.backend()
        with _reading(opened):
            # The jobs come first, so that none runs on the restored volumes before the pause.
            lines = backend.restore_jobs(opened, node=node) if jobs else []
            lines += backend.restore_volumes(opened, volumes, node=node) if volumes else []
    lines.append(f"the restored data is from {_time(opened.info)}")
    return [*lines, _PAUSE_NOTICE] if jobs else lines


def _create_key(backend: BackupManager, path: Path) -> str:
    from funker.backup.encryption import create_key_file

    had_key = bool(backend.backup_key())
    public_key = create_key_file(path)
    backend.set_backup_key(public_key)
    output.note(f"Keep {path} on another machine: no backup can be restored without it.")
    if had_key:
        output.warn("earlier backups still need the earlier key")
    return public_key


def _write(
    backend: BackupManager, path: Path, recipient: str | None, *, images: bool
) -> ArchiveInfo:
    from funker.backup import stored_key
    from funker.backup.archive_file import replacing
    from funker.backup.writer import write_archive

    public_key = recipient or stored_key.required(backend.backup_key())
    export = functools.partial(backend.export_archive, images=images)
    # Unbuffered, so that a failed write is reported. With a descriptor of its own, because the
    # progress display may replace `sys.stdout`.
    destination = (
        open(sys.stdout.fileno(), "wb", buffering=0, closefd=False)  # noqa: SIM115
        if str(path) == _STDOUT
        else replacing(path)
    )
    with destination as file, progress_bar() as on_progress:
        return write_archive(file, public_key, backend.name, export, on_progress=on_progress)


@contextlib.contextmanager
def _opened(
    source: str,
    key: Path,
    is_usable: Callable[[Summary], bool] = lambda _: True,
    *,
    is_restore: bool = False,
) -> Iterator[tuple[str, Archive]]:
    """Yield the location of an archive, and the checked archive. Raises `BackupError`.

    Of scheduled backups, it is the newest one that is usable, or else the oldest. A restore
    leases it.
    """
    from funker.backup.archive_file import open_file
    from funker.backup.encryption import read_key_file
    from funker.backup.reader import Archive
    from funker.backup.scheduled.directory import Directory
    from funker.backup.scheduled.operations import Destination, leased, stored
    from funker.backup.scheduled.settings import is_url

    identities = read_key_file(key)
    # `Path.is_dir` would raise for a name that is too long.
    is_file = not (is_url(source) or os.path.isdir(source))  # noqa: PTH112
    place: Destination = Directory(Path(source).parent)
    place, names = (place, [Path(source).name]) if is_file else stored(source, os.environ)
    for name in names:
        location = source if is_file else f"{place}/{name}"
        with (
            leased(place, name) if is_restore else contextlib.nullcontext(),
            open_file(Path(source)) if is_file else place.reading(name) as file,
        ):
            with progress_bar() as on_progress:
                report_progress(f"checking {location}")
                archive = Archive(file, identities, on_progress=on_progress)
            if is_usable(archive.info.summary) or name == names[-1]:
                yield location, archive
                return
        output.warn(f"{location} is skipped: it lacks {', '.join(archive.info.summary.failed)}")


@contextlib.contextmanager
def _reading(archive: Archive) -> Iterator[None]:
    with progress_bar() as archive.on_progress:
        yield


def _verify(source: str, key: Path, output_format: Format) -> None:
    with _opened(source, key) as (location, opened):
        info = opened.info
    if output_format is Format.TABLE:
        manifest = info.manifest
        state = "an incomplete" if info.summary.failed else "a complete"
        output.data(
            f"{location} is {state} {manifest.backend} backup of {_time(info)}, "
            f"by funker {manifest.funker}\n"
        )
    _report(location, info, output_format)


def _require_backend(archived: str, selected: str) -> None:
    from funker.backup.errors import IncompatibleArchive

    if archived != selected:
        raise IncompatibleArchive(
            f"the archive is from the {archived} backend, not the {selected} one",
            hint=f"Add `--backend {archived}`.",
        )


def _start(session: Session, backend: ControllerManager, overrides: Mapping[str, str]) -> list[str]:
    from funker.backends.errors import NodesNotReady

    try:
        return migrated.up(session, backend, overrides, reset=False)
    except NodesNotReady as error:  # the restored controller serves from the other nodes
        output.warn(f"{error.message}. {error.hint}")
        return error.changes
    except FunkerError:
        output.warn(
            "the backup is restored, but the controller didn't start. Fix the error below, and "
            f"run `funker up --backend {backend.name}`: jobs and schedules stay paused. Then "
            "restore each volume that is missing with `--volume`"
        )
        raise


def _report(location: str, info: ArchiveInfo, output_format: Format) -> None:
    text = f"{location}: {_contents(info)}; {output.size(info.size)}\nSHA-256: {info.sha256}"
    if location == _STDOUT:
        output.note(text)
    else:
        output.data(as_data(_fields(location, info), output_format) or f"{text}\n")
    _warn_of_omissions(info)
    if failed := info.summary.failed:
        from funker.backup.errors import BackupError

        raise BackupError(
            f"the backup is incomplete: it lacks {', '.join(failed)}",
            hint="All else can be restored from it. Correct the cause, and back up again.",
        )


def _warn_of_omissions(info: ArchiveInfo) -> None:
    for omitted in info.summary.omitted:
        output.warn(f"not included: {omitted}")
    for name, reason in info.summary.failed.items():
        output.warn(f"{name} couldn't be saved: {reason}")


def _fields(location: str, info: ArchiveInfo) -> dict[str, object]:
    return {
        "archive": location,
        **info.manifest.model_dump(mode="json"),
        **info.summary.model_dump(mode="json"),
        "size": info.size,
        "sha256": info.sha256,
    }


def _contents(info: ArchiveInfo) -> str:
    return ", ".join(
        f"{count} {plural.removesuffix('s') if count == 1 else plural}"
        for plural, count in info.summary.contents.items()
    )


def _time(info: ArchiveInfo) -> str:
    return f"{info.manifest.created:%Y-%m-%d %H:%M %Z}"
