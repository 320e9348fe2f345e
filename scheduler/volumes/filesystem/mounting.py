"""Mounts a FUSE file system in a mount namespace of this process, without `fusermount`.

| Daemon | App | The process | Users of the mount |
|---|---|---|---|
| root | any | is root | all |
| ordinary user | containers | starts as root of the containers' user namespace | all in that namespace |
| ordinary user | process | creates a user namespace with its own id | that user, also through /proc/PID/root |

Source: mount(2), user_namespaces(7), Linux's Documentation/filesystems/fuse.rst.
"""

from __future__ import annotations

import os
import stat

from scheduler.containers import launcher_calls as calls

DEVICE = "/dev/fuse"
FILE_SYSTEM_TYPE = "fuse.freecloud"
MS_NOATIME, MS_SLAVE = 0x400, 0x80000


class MountError(Exception):
    """This process cannot create its namespaces, or cannot mount."""


def enter_namespaces() -> None:
    """Move this process, which must have one thread, into a mount namespace that still gets the machine's mounts."""
    uid, gid = os.geteuid(), os.getegid()
    try:
        if uid == 0:
            calls.unshare(calls.NEW_MOUNT, "a mount namespace")
        else:
            calls.unshare(calls.NEW_USER | calls.NEW_MOUNT, "a user namespace")
            calls.write_file("/proc/self/setgroups", "deny")
            calls.write_file("/proc/self/uid_map", f"{uid} {uid} 1")
            calls.write_file("/proc/self/gid_map", f"{gid} {gid} 1")
        calls.mount("none", "/", flags=calls.MS_REC | MS_SLAVE)
    except calls.LaunchError as error:
        raise MountError(str(error)) from error
    except OSError as error:
        raise MountError(f"cannot map this user's id in a user namespace: {error.strerror}") from error


def mount(path: str | os.PathLike[str]) -> int:
    """Mount at a folder, and return the non-blocking descriptor of the requests. Closing it aborts the mount."""
    try:
        device = os.open(DEVICE, os.O_RDWR | os.O_NONBLOCK)
    except OSError as error:
        raise MountError(f"cannot open {DEVICE}: {error.strerror}") from error
    options = f"fd={device},rootmode={stat.S_IFDIR:o},user_id={os.geteuid()},group_id={os.getegid()}"
    options += ",default_permissions"
    if os.geteuid() == 0:
        options += ",allow_other"
    flags = calls.MS_NOSUID | calls.MS_NODEV | MS_NOATIME
    try:
        calls.mount("freecloud", os.fspath(path), FILE_SYSTEM_TYPE, flags, options)
    except calls.LaunchError as error:
        os.close(device)
        raise MountError(str(error)) from error
    return device
