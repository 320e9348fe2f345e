"""The sessions' process dies with the daemon, also while one expression keeps the interpreter to itself."""

from __future__ import annotations

import os
import signal
import subprocess
import sys

BUSY = """
import os, re, resource, sys
from query.channel.lifeline import die_with
resource.setrlimit(resource.RLIMIT_NOFILE, (2048, 2048))
die_with(os.dup2(int(sys.argv[1]), 1024))  # as from a daemon with a thousand connections
print("ready", flush=True)
re.match("(a+)+$", "a" * 64 + "b")  # for years, without a moment for another thread
"""


def test_a_busy_process_dies_when_the_other_end_is_closed() -> None:
    reader, writer = os.pipe()
    with subprocess.Popen([sys.executable, "-c", BUSY, str(reader)], pass_fds=[reader], stdout=subprocess.PIPE) as busy:
        assert busy.stdout is not None
        assert busy.stdout.readline() == b"ready\n"
        assert busy.poll() is None
        os.close(writer)
        assert busy.wait(60) == -signal.SIGKILL
    os.close(reader)


def test_who_comes_too_late_dies_at_once() -> None:
    reader, writer = os.pipe()
    os.close(writer)
    done = subprocess.run([sys.executable, "-c", BUSY, str(reader)], pass_fds=[reader], check=False, timeout=60)
    os.close(reader)
    assert done.returncode == -signal.SIGKILL
