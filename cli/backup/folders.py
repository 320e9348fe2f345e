"""Checks a local destination of backups, and offers to create a folder that is missing. It needs Linux."""

from __future__ import annotations

import argparse
import os
from pathlib import Path

from cli import output
from cli.providers import prompts
from daemon.backup.own_folders import refuse_node_folder
from daemon.disk.target import absent_disk
from daemon.disk.walk import mount_table
from mesh.errors import FailedError, MissingError


def prepare_for_create(options: argparse.Namespace, home: Path) -> None:
    """Check the file, folder or redirected stdout that `backup create` is to write."""
    if options.location == "-":
        refuse_node_folder(Path("/proc/self/fd/1"), home, shown="stdout")
        return
    path = Path(options.location)
    refuse_node_folder(path, home)
    folder = path if options.incremental or options.location.endswith("/") else path.parent
    if not os.path.lexists(folder):
        offer_to_create(folder, home)


def offer_to_create(folder: Path, home: Path) -> None:
    """Create a missing folder if the user agrees. A script is never asked: its disk may just not be mounted."""
    real, missing = Path(os.path.realpath(folder)), f"folder {folder} does not exist"
    mounts = mount_table()
    if absent := absent_disk(real, mounts):
        raise MissingError(missing, why=f"no disk is mounted at {absent}", hint="mount it first")
    refusal = MissingError(missing, hint="mount its disk, or create the folder")
    if not prompts.can_ask():
        raise refusal
    existing = next(parent for parent in real.parents if os.path.lexists(parent))
    mount = next(parent for parent in (existing, *existing.parents) if str(parent) in mounts or parent == Path("/"))
    is_own_disk = mount == Path("/") or existing.stat().st_dev == home.stat().st_dev
    if is_own_disk:
        output.warn(f"{missing}, and it would be on this node's own disk; if you meant another disk, mount that first")
    else:
        output.note(f"{missing}; it would be on the disk at {mount}")
    if not prompts.confirm("Create it?", default=not is_own_disk):
        raise refusal
    _create(real, home.stat())


def _create(folder: Path, owner: os.stat_result) -> None:
    """Create a private folder for the node's user, who writes the scheduled backups."""
    try:
        folder.mkdir(0o700, parents=True)
        if os.geteuid() == 0 and owner.st_uid != folder.stat().st_uid:
            os.chown(folder, owner.st_uid, owner.st_gid)
    except OSError as error:
        hint = "create it as root, and give it to the node's user"
        raise FailedError(f"cannot create {folder}", why=error.strerror or "", hint=hint) from error
