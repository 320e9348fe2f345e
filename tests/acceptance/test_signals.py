"""What a daemon in the foreground makes of Ctrl-C, of a terminal that is closed, and of what it was told to ignore."""

from __future__ import annotations

import shutil
import signal
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesh.names import MeshId
from mesh.security.identity import create_identity
from mesh.security.invite import InvitePin, InviteToken, encode_token
from tests.e2e.cluster import Daemon


@pytest.fixture
def node() -> Iterator[Daemon]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    made = Daemon("n1", folder / "n1")
    try:
        yield made
    finally:
        made.destroy()
        shutil.rmtree(folder, ignore_errors=True)


def until_ready(process: subprocess.Popen[str]) -> None:
    assert process.stderr is not None
    for line in process.stderr:
        if line == "ready\n":
            return
    raise AssertionError("it ended before it was ready")


@pytest.mark.parametrize("detached", [False, True], ids=["in-the-foreground", "detached"])
def test_who_interrupts_a_join_that_nobody_answers_leaves_nothing_and_no_traceback(
    node: Daemon, tmp_path: Path, detached: bool
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        member = create_identity(tmp_path)
        address = f"127.0.0.1:{silent.getsockname()[1]}"
        pins = (InvitePin.of(member.public_key, member.certificate, (address,)),)
        token = encode_token(InviteToken(MeshId("a" * 26), "0" * 16, bytes(16), pins))
        joining = node.begin("join", token, *["--detach"] * detached)
        connection, _ = silent.accept()
        with connection:
            connection.recv(1)
            joining.send_signal(signal.SIGINT)
            told = "interrupted: the daemon was stopped" if detached else f"joining the mesh through {address}"
            assert joining.communicate() == ("", f"{told}\n")
            assert node.pid is None
    assert joining.returncode == (130 if detached else -signal.SIGINT)


@pytest.mark.parametrize("sent", [signal.SIGINT, signal.SIGHUP], ids=["ctrl-c", "a-closed-terminal"])
def test_a_node_whose_terminal_ends_it_says_goodbye(node: Daemon, sent: signal.Signals) -> None:
    node.prefix = ("env", "--default-signal=HUP,INT")  # whoever runs the tests may ignore them, as nohup does
    running = node.begin("up")
    until_ready(running)
    running.send_signal(sent)
    _, said = running.communicate()
    assert (running.returncode, "Traceback" in said) == (0, False), said


@pytest.mark.nightly
def test_what_a_node_was_told_to_ignore_it_ignores(node: Daemon) -> None:
    """By nohup, or by a shell that has what it runs in the background ignore Ctrl-C."""
    node.prefix = ("sh", "-c", 'trap "" HUP INT; exec "$@"', "sh")
    running = node.begin("up")
    until_ready(running)
    status = dict(line.split(":", 1) for line in Path(f"/proc/{running.pid}/status").read_text().splitlines())
    ignored = int(status["SigIgn"], 16)
    assert all(ignored >> number - 1 & 1 for number in (signal.SIGHUP, signal.SIGINT)), status["SigIgn"]
    running.terminate()
    running.communicate()
    assert running.returncode == 0
