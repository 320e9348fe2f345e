"""Runs a command with remapped ids, as a stand-in for a container: `python -m tests.e2e.user_namespace COUNT COMMAND`.

Root stays itself, so that it can read the checkout. COUNT further ids are mapped to a range that no account has.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path

OUTSIDE = 300_000


def main(count: int, command: list[str]) -> None:
    pid = os.getpid()
    reader, writer = os.pipe()
    if not (mapper := os.fork()):  # only a process outside the namespace may map several ids
        os.close(writer)
        if os.read(reader, 1):
            for name in ("uid_map", "gid_map"):
                Path(f"/proc/{pid}/{name}").write_text("0 0 1\n" + (f"1 {OUTSIDE} {count}\n" if count else ""))
        os._exit(0)
    os.unshare(os.CLONE_NEWUSER)
    os.write(writer, b"!")
    assert os.waitpid(mapper, 0)[1] == 0, "the ids were not mapped"
    os.execvp(command[0], command)


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2:])
