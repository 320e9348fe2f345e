"""Checks whether this node can mount a replicated volume. It starts no process, because idle daemons repeat it."""

from __future__ import annotations

import errno
import os

from scheduler.containers.requirements import Problem, capability_problems, kernel_version, user_namespace_problems

DEVICE = "/dev/fuse"

KERNEL_MIN = (5, 11)
"""The first that lets the server clear set-user-ID bits. Before it, each write costs a second request."""


def problems() -> list[Problem]:
    """Return what keeps this user from mounting a replicated volume on this machine."""
    found = _device_problems()
    if kernel_version() < KERNEL_MIN:
        text = f"replicated volumes need Linux 5.11 or later, and this is {os.uname().release}"
        found.append(Problem("kernel", text))
    return found + (capability_problems() if os.geteuid() == 0 else user_namespace_problems())


def why_no_mount() -> str:
    """Return the first reason why this node cannot mount, or "" if it can."""
    found = problems()
    return found[0].text if found else ""


def _device_problems() -> list[Problem]:
    """Open the device, because a control group or a missing module can refuse what its mode allows."""
    try:
        os.close(os.open(DEVICE, os.O_RDWR))
    except OSError as error:
        if error.errno == errno.ENOENT:
            return [Problem("fuse", f"{DEVICE} does not exist", fix="sudo modprobe fuse")]
        if error.errno == errno.EACCES:
            return [Problem("fuse", f"this user cannot open {DEVICE}", fix=f"sudo chmod 666 {DEVICE}")]
        if error.errno in (errno.ENODEV, errno.ENXIO):
            return [Problem("fuse", "the kernel has not loaded FUSE", fix="sudo modprobe fuse")]
        return [Problem("fuse", f"cannot open {DEVICE}: {error.strerror}")]
    return []
