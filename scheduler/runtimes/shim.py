"""The shim: a small process that supervises one run of an app on behalf of the daemon.

The shim lets the daemon crash or restart without stopping the app. It starts the app, logs its output, records its exit
status, and stops it if no daemon renews its lease in time.

    daemon ── spec on stdin ──► shim ── spawns ──► app (its own process group)
       ▲                         │ ▲
       └── unix socket, JSON ────┘ └── stdout, stderr by pipes, into bounded, rotated logs

It is started as `python -I -S shim.py` and must stay small: 3.9 MB of private memory. It uses the C modules behind
`json` and `socket`, because the wrappers import `re` and `enum` and add 1.8 MB. Compiling the code would add 1.2 MB, so
this script holds only the entry point, and `shim_run.py` and its imports load from the bytecode cache. Everything is
imported before the app starts, so an upgrade on disk does not affect a running shim. The shim is single-threaded,
because a child's parent-death signal is tied to the thread that forked it.

Protocol version 1: one JSON object per line and one reply per request, over `control.sock` (0600) in the run's folder.

    {"v": 1, "op": "status", "run": ID}                       report the running process and its start time
    {"v": 1, "op": "renew",  "run": ID, "entitled": SECONDS}  renew the lease; SECONDS is the CLOCK_BOOTTIME at which
                                                              the replica was last known to be assigned here
    {"v": 1, "op": "adopt",  "run": ID, "entitled": SECONDS}  like "renew", from a newly started daemon; logged
    {"v": 1, "op": "stop",   "run": ID, "grace": SECONDS}     send the stop signal, later SIGKILL; reply immediately
    {"v": 1, "op": "free-memory", "run": ID}                  kill the app now, because the machine is short of memory
    {"v": 1, "op": "pause",  "run": ID}                       stop all processes for a snapshot of the app's volumes
    {"v": 1, "op": "resume", "run": ID}                       continue them; refused if the pause had already ended
    {"v": 1, "op": "watch",  "run": ID}                       reply now, and again when the run has ended;
                                                              with "changes": true, also after each status change

Source: the shim of containerd (`runtime/v2`), reduced to one run.
"""

from __future__ import annotations

import os
import sys

if __name__ == "__main__":
    # Isolated mode knows no folder but the standard library's; the shim's parts are found beside this file.
    sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__)))))  # noqa: PTH100, PTH120
    from mesh.loop.lean_imports import enable_lean_imports

    enable_lean_imports()

from scheduler.runtimes.shim_run import Shim
from scheduler.runtimes.shim_wire import decode

SPEC_BYTES_MAX = 1024 * 1024


def main() -> None:
    """`shim.py FOLDER`, the spec on stdin; says `ready PID` on stdout, or why not, and closes it."""
    folder = sys.argv[1]
    os.umask(0o077)
    with open(0, "rb", closefd=False) as file:
        shim = Shim(folder, decode(file.read(SPEC_BYTES_MAX).decode()))
    try:
        shim.take_lock()
        shim.listen()
        shim.catch_signals()
        shim.spawn()
    except OSError as error:
        os.write(1, f"failed {error}\n".encode(errors="replace"))
        sys.exit(1)
    os.write(1, f"ready {os.getpid()}\n".encode())
    null = os.open("/dev/null", os.O_RDWR)
    for fd in (0, 1, 2):
        os.dup2(null, fd)
    os.close(null)
    shim.run()


if __name__ == "__main__":
    main()
