"""A stand-in for macOS and Windows: `python -m tests.tools.other_system macos|windows COMMAND...`.

It runs the command on Linux without the modules and names that the other system lacks. That shows that the command
does not need them. It does not show how the real system's paths, console or sockets behave.
"""

from __future__ import annotations

import importlib
import sys
from types import SimpleNamespace

LINUX_ONLY = {
    "errno": "EUCLEAN",
    "select": "epoll",
    "socket": "SO_PEERCRED SO_PRIORITY",
    "time": "CLOCK_BOOTTIME",
    "os": "fdatasync memfd_create pidfd_open O_PATH O_TMPFILE posix_fadvise sched_getscheduler sched_getaffinity",
}
POSIX_ONLY = {
    "os": "getuid geteuid uname O_NOFOLLOW O_DIRECTORY O_CLOEXEC O_NONBLOCK statvfs fork pread pwrite fchmod",
    "socket": "AF_UNIX",
    "signal": "SIGKILL SIGHUP SIGPIPE SIGALRM",
}
POSIX_MODULES = ("fcntl", "resource", "pwd", "grp", "termios", "tty", "readline")

PORTABLE = ("getpass", "http.client", "platform", "shutil", "ssl", "subprocess", "tarfile", "tempfile", "uuid")
"""Standard modules that choose an implementation by system. They are loaded first, and keep the one for Linux."""


def pretend(system: str) -> None:
    """Remove from this process what the system lacks."""
    for module in PORTABLE:
        importlib.import_module(module)
    for module, used in (("shutil", "sys"), ("subprocess", "signal")):  # `which` and `kill` choose when they are called
        vars(sys.modules[module])[used] = SimpleNamespace(**vars(sys.modules[used]))
    for lacking in {"macos": [LINUX_ONLY], "windows": [LINUX_ONLY, POSIX_ONLY]}[system]:
        for module, names in lacking.items():
            for name in names.split():
                vars(importlib.import_module(module)).pop(name, None)
    vars(sys.modules["tempfile"])["_O_TMPFILE_WORKS"] = False
    if system == "windows":
        sys.modules.update(dict.fromkeys(POSIX_MODULES))  # type: ignore[arg-type]
    sys.platform = "win32" if system == "windows" else "darwin"


if __name__ == "__main__":
    pretend(sys.argv[1])
    from cli.main import main

    sys.exit(main(sys.argv[2:]))
