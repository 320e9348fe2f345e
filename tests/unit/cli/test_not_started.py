"""Whoever started a daemon waits for it: for its last words if it dies before it serves, and as long as they want."""

from __future__ import annotations

import argparse
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from cli.commands import up
from cli.commands.up import _wait_until_ready
from mesh.errors import FailedError


@pytest.mark.parametrize(("said", "told"), [("one\nthe cause\n\n", "the cause"), ("", "it exited without a message")])
def test_the_last_line_of_its_log_is_the_reason(tmp_path: Path, said: str, told: str) -> None:
    (tmp_path / "daemon.log").write_text(said)
    reader, writer = os.pipe()
    os.close(writer)
    process = subprocess.Popen([sys.executable, "-c", "pass"])
    with pytest.raises(FailedError, match="did not start") as caught:
        _wait_until_ready(argparse.Namespace(), process, reader, tmp_path)
    process.wait()
    assert caught.value.why == told


def test_what_it_waits_for_comes_before_its_addresses(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    reader, writer = os.pipe()
    words = [{"text": "asking"}, {"text": "looking"}, {"addresses": {"mesh": "127.0.0.1:1"}, "notices": ["a notice"]}]
    os.write(writer, "".join(json.dumps(word) + "\n" for word in words).encode())  # all at once
    process = subprocess.Popen([sys.executable, "-c", "pass"])
    assert _wait_until_ready(argparse.Namespace(json=False), process, reader, tmp_path) == 0
    process.wait()
    os.close(writer)
    told = capsys.readouterr()
    assert (told.out, told.err) == ("mesh  127.0.0.1:1\n", "a notice\n"), "only a terminal is shown the waiting"


def test_who_interrupts_the_start_leaves_no_daemon_behind(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupted(*given: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(up, "_next_word", interrupted)
    reader, writer = os.pipe()
    process = subprocess.Popen(["sleep", "600"])
    with pytest.raises(KeyboardInterrupt):
        _wait_until_ready(argparse.Namespace(), process, reader, tmp_path)
    os.close(writer)
    assert process.wait(timeout=60) == -signal.SIGTERM
