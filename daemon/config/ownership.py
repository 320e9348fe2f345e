"""The check that keeps root out of another user's state directory.

A daemon that root starts there leaves files that the user's own daemon can neither read nor replace.
"""

from __future__ import annotations

import os
import pwd
import re
import shlex
from contextlib import suppress
from pathlib import Path

from daemon.container import is_main_process
from mesh.errors import RefusedError

WRITTEN_BY_A_START = ("boot", "identity", "mesh")
"""If root owns one of these, root has run a node here before, and only root can run it again."""


def check_owner(home: Path) -> None:
    """Refuse to start a node as root in a state directory of another user. Changes nothing.

    Raises:
        RefusedError: The directory belongs to another user, or would be created in that user's home directory.
    """
    if os.geteuid() != 0 or any(_owner(home / name) == 0 for name in WRITTEN_BY_A_START):
        return
    real = Path(os.path.realpath(home))
    nearest = next(path for path in (real, *real.parents) if _owner(path) is not None)
    owner = _owner(nearest)
    if not owner:
        return
    is_personal = _is_in_home_directory(nearest, owner)
    if nearest != real and not is_personal:
        return
    is_sudo = os.environ.get("SUDO_UID") == str(owner)
    if not is_sudo and (is_main_process() or (not is_personal and _is_mount_point(nearest))):
        return  # a container's volume, whose owner is a user of the host
    name = _name_of(owner)
    sudo = shlex.join(["sudo", "-u", name or f"#{owner}", "freecloud", "up", "--home", str(home)])
    as_user = "run the command without sudo" if is_sudo else f"start it as that user (`{sudo}`)"
    raise RefusedError(
        f"cannot start a node as root in {home}",
        why=f"{nearest} belongs to user {name or owner}, who could not use the files that root creates there",
        hint=f"{as_user}; for a node that runs as root, use a directory of root's, such as --home /var/lib/freecloud",
        code="home.owner",
    )


def _owner(path: Path) -> int | None:
    try:
        return path.stat().st_uid
    except OSError:
        return None


def _name_of(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return ""


def _is_in_home_directory(path: Path, uid: int) -> bool:
    """Check whether a path is in this user's home directory, as the user database or `sudo -E` names it."""
    named = [os.environ.get("HOME", "")]
    with suppress(KeyError):
        named.append(pwd.getpwuid(uid).pw_dir)
    folders = [Path(os.path.realpath(folder)) for folder in named if folder]
    return any(_owner(folder) == uid and path.is_relative_to(folder) for folder in folders)


def _is_mount_point(path: Path) -> bool:
    """Look in the mount table, because `os.path.ismount` misses a bind mount within one file system."""
    escaped = re.sub(rb"[ \t\n\\]", lambda found: b"\\%03o" % found[0][0], os.fsencode(path))
    try:
        table = Path("/proc/self/mountinfo").read_bytes()
    except OSError:
        return path.is_mount()
    return any(line.split(b" ")[4:5] == [escaped] for line in table.split(b"\n"))
