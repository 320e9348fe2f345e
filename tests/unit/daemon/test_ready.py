"""The starter hears once that the node serves."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from daemon.local.ready import Ready, say
from mesh.names import NodeId


def test_a_starter_hears_of_the_first_life_alone_and_a_reused_descriptor_gets_nothing(
    capfd: pytest.CaptureFixture[str],
) -> None:
    reader, writer = os.pipe()
    ready = Ready(writer)
    ready.tell(NodeId("n"), {"mesh": "127.0.0.1:1"}, ["port 1 is taken"])
    with os.fdopen(reader) as told:
        assert json.loads(told.read())["notices"] == ["port 1 is taken"]
    other_reader, other_writer = os.pipe()
    assert writer in (other_reader, other_writer)
    ready.tell(NodeId("n"), {"mesh": "127.0.0.1:1"}, ["again"])
    os.close(other_writer)
    with os.fdopen(other_reader) as untouched:
        assert untouched.read() == ""
    assert capfd.readouterr().err == "again\nready\n"


def test_a_starter_that_did_not_wait_does_not_end_the_node() -> None:
    reader, writer = os.pipe()
    os.close(reader)
    Ready(writer).tell(NodeId("n"), {}, [])


def test_a_starter_is_told_why_a_node_ends_though_the_log_has_no_room_for_it(tmp_path: Path) -> None:
    home = tmp_path / "home"
    home.write_text("no folder")
    reader, writer = os.pipe()
    with Path("/dev/full").open("wb") as full, os.fdopen(reader) as told:
        command = [sys.executable, "-m", "daemon", f"--home={home}", f"--ready-descriptor={writer}"]
        done = subprocess.run(command, stderr=full, pass_fds=[writer])
        os.close(writer)
        assert json.loads(told.readlines()[-1])["problem"]["code"] == "usage"
    assert done.returncode == 2


def test_what_others_say_commands_no_terminal(capfd: pytest.CaptureFixture[str]) -> None:
    """As the mesh of a token that somebody sent, which refuses in words of its own."""
    say("refused: \x1b]0;title\x07\r")
    assert capfd.readouterr().err == "refused: \\x1b]0;title\\x07\\x0d\n"


def test_a_starter_hears_what_the_node_waits_for(capfd: pytest.CaptureFixture[str]) -> None:
    reader, writer = os.pipe()
    Ready(writer).waits("looking")
    Ready(None).waits("looking")
    os.close(writer)
    with os.fdopen(reader) as told:
        assert json.loads(told.read()) == {"text": "looking"}
    assert capfd.readouterr().err == "looking\n"
