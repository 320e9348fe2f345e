"""Runs a command as on a kernel without Landlock: `python -m tests.e2e.without_landlock COMMAND…`. Needs root."""

from __future__ import annotations

import ctypes
import os
import struct
import sys

from scheduler.runtimes import confine

LOAD, EQUAL, GIVE = 0x20, 0x15, 0x06
ALLOW, ABSENT = 0x7FFF0000, 0x50000 | confine.ENOSYS

if __name__ == "__main__":
    steps = [(LOAD, 0, 0, 0), (EQUAL, 0, 1, confine.LANDLOCK_CREATE_RULESET), (GIVE, 0, 0, ABSENT), (GIVE, 0, 0, ALLOW)]
    program = ctypes.create_string_buffer(confine.pack_program(steps))
    call = confine.MACHINES[os.uname().machine][1]["seccomp"]
    pointer = struct.pack("@HP", len(steps), ctypes.addressof(program))
    confine.check(
        ctypes.CDLL(None, use_errno=True).syscall(call, confine.SECCOMP_SET_MODE_FILTER, 0, pointer), "seccomp"
    )
    os.execvp(sys.argv[1], sys.argv[1:])
