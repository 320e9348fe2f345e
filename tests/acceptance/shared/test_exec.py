"""`freecloud apps exec` with pipes and with a real terminal, through one node to a replica on another."""

from __future__ import annotations

import fcntl
import json
import os
import pty
import random
import select
import shlex
import signal
import struct
import subprocess
import termios
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from daemon.client import Client
from daemon.client_websocket import WebSocket, open_websocket
from mesh.errors import FreecloudError
from scheduler.runtimes.procfs import processes_with_arguments
from tests.e2e.cluster import COMMAND, WAIT_S, Cluster, Daemon, wait_until

MANIFEST = "name: web\ncommand: python3 -m http.server $PORT --bind 127.0.0.1\nresources: {memory: 64Mi}\n"
PATH = "/v1/apps/web/exec"

# One process, because a shell loop can be suspended inside vfork, and then its job never stops.
PRINT_SIZE_ON_RESIZE = (
    "import os; from signal import *; pthread_sigmask(SIG_BLOCK, {SIGWINCH}); print(f'wait{1+1}'); "
    "sigwait({SIGWINCH}); print(*os.get_terminal_size()[::-1]); pause()"
)


@dataclass(frozen=True, slots=True)
class Mesh:
    """Two nodes, of which `host` runs the replica."""

    host: Daemon
    other: Daemon

    def command(self, *words: str, node: Daemon | None = None) -> list[str]:
        return [*COMMAND, "apps", "exec", "--home", str((node or self.other).home), "web", *words]

    def run(self, *words: str, node: Daemon | None = None, **more: Any) -> subprocess.CompletedProcess[bytes]:
        return subprocess.run(self.command(*words, node=node), capture_output=True, timeout=WAIT_S, **more)

    def token(self, scope: str) -> dict[str, str]:
        name = f"{scope}-{os.urandom(4).hex()}"
        return dict(self.other.client.post("/v1/tokens", {"name": name, "scopes": [scope], "life_ms": 3_600_000}))

    def remote(self, token: str) -> Client:
        return Client(Path(), node=f"http://{self.other.addresses['http']}", token=token)

    def wait_no_command_left(self) -> None:
        wait_until("no command is left", lambda: not list(self.host.home.glob("apps/*/exec-*")))


@pytest.fixture(scope="module")
def mesh(mesh: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Mesh:
    manifest = tmp_path_factory.mktemp("app") / "app.yaml"
    manifest.write_text(MANIFEST)
    done = mesh.nodes[0].run("deploy", "--manifest", str(manifest))
    assert done.status == 0, done.err
    mesh.wait_applied()
    [placed] = mesh.nodes[0].client.get("/v1/apps/web")["placed"]
    return Mesh(*sorted(mesh.nodes, key=lambda node: node.name != placed["node"])[:2])


class Terminal:
    """A pseudo-terminal that is the controlling terminal of a command."""

    def __init__(self, command: list[str]) -> None:
        self.master, self.slave = pty.openpty()
        self.resize(30, 100)
        self.modes_before = self.modes()
        self.unread = b""
        streams: dict[str, Any] = dict.fromkeys(("stdin", "stdout", "stderr"), self.slave)
        self.process = subprocess.Popen(["setsid", "--ctty", *command], env=os.environ | {"TERM": "vt220"}, **streams)

    def modes(self) -> list[Any]:
        return termios.tcgetattr(self.master)

    def resize(self, rows: int, columns: int) -> None:
        fcntl.ioctl(self.master, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))

    def type(self, keys: str) -> None:
        os.write(self.master, keys.encode())

    def expect(self, text: str) -> bytes:
        """Read until this text appears, and return what came before it."""
        while text.encode() not in self.unread:
            assert select.select([self.master], [], [], WAIT_S)[0], f"{text!r} is not in {self.unread!r}"
            self.unread += os.read(self.master, 65536)
        before, _, self.unread = self.unread.partition(text.encode())
        return before


@contextmanager
def terminal(command: list[str]) -> Iterator[Terminal]:
    made = Terminal(command)
    try:
        yield made
    finally:
        made.process.kill()
        made.process.wait()
        os.close(made.master)
        os.close(made.slave)


@pytest.mark.parametrize("through", ["host", "other"])
def test_pipes_carry_exact_bytes_both_ways_with_stderr_apart(mesh: Mesh, through: str) -> None:
    content = random.Random(1).randbytes(3 << 20)
    script = "cat; printf aside > /dev/stderr"
    done = mesh.run("--", "sh", "-c", script, node=getattr(mesh, through), input=content)
    assert (done.returncode, done.stderr, done.stdout == content) == (0, b"aside", True)


@pytest.mark.nightly_except("cat list.*")
@pytest.mark.parametrize("source", ["cat list |", "exec < list;"])
def test_a_script_keeps_the_input_that_the_command_does_not_read(mesh: Mesh, source: str, tmp_path: Path) -> None:
    (tmp_path / "list").write_text("one\ntwo\n")
    script = f"{source} while read word; do {shlex.join(mesh.command('--', 'echo'))} $word; done"
    done = subprocess.run(["sh", "-c", script], cwd=tmp_path, capture_output=True, timeout=WAIT_S)
    assert (done.stdout, done.stderr) == (b"one\ntwo\n", b"")


@pytest.mark.parametrize(
    ("words", "warns"),
    [
        (["--", "true"], False),
        (["-n", "--", "cat"], False),
        pytest.param(["--", "cat"], True, marks=pytest.mark.nightly),
    ],
)
def test_stdin_that_never_closes_does_not_hang_a_script(mesh: Mesh, words: list[str], warns: bool) -> None:
    reader, writer = os.pipe()
    done = mesh.run(*words, stdin=reader)
    os.close(reader)
    os.close(writer)
    assert (done.returncode, b"use -i to wait" in done.stderr) == (0, warns)


def test_the_exit_status_is_1_unless_a_flag_asks_for_the_commands(mesh: Mesh) -> None:
    statuses = [mesh.run(*flags, "--", "sh", "-c", "exit 7", input=b"").returncode for flags in ([], ["-i"])]
    assert statuses == [1, 7]
    done = mesh.run("--json", "--exit-code", "--", "sh", "-c", "echo hi; exit 7", input=b"")
    assert (done.returncode, [json.loads(line)["exit_code"] for line in done.stdout.splitlines()]) == (7, [None, 7])


@pytest.mark.nightly
def test_a_command_that_runs_out_of_memory_says_so(mesh: Mesh) -> None:
    done = mesh.run("-i", "--", "python3", "-c", "import time; held = b'x' * (200 << 20); time.sleep(600)", input=b"")
    message = b"freecloud: killed: out of memory (limit 64Mi); raise resources.memory in app.yaml\n"
    assert (done.returncode, done.stderr) == (137, message)


def test_a_shell_has_line_editing_a_size_and_job_control(mesh: Mesh) -> None:
    with terminal(mesh.command("--", "bash")) as shell:
        shell.expect("$ ")
        shell.type("cho $TERM $(stty size) $FREECLOUD_APP\x01e\r")  # Ctrl-A goes to the start of the line
        shell.expect("vt220 30 100 web")
        shell.type(f"python3 -uc {shlex.quote(PRINT_SIZE_ON_RESIZE)}\r")
        shell.expect("wait2")
        shell.resize(40, 120)
        shell.expect("40 120")
        shell.type("\x1a")
        shell.expect("Stopped")
        # bash refuses to exit while it has a stopped job, and a killed one counts until bash has reaped it.
        shell.type("kill -9 %1; while jobs %1 &> /dev/null; do sleep 0.05; done; ")
        shell.type("sh -c 'echo run$((1+2)); exec sleep 600'\r")
        shell.expect("run3")
        shell.type("\x03")
        shell.expect("$ ")
        shell.type("echo status=$?; exit 9\r")
        shell.expect("status=130")
        assert shell.process.wait(WAIT_S) == 9
        assert shell.modes() == shell.modes_before


def test_a_terminal_with_piped_input_gets_its_end(mesh: Mesh) -> None:
    done = mesh.run("-it", "--", "sh", "-c", "test -t 0 && wc -l", input=b"a\nb\n")
    assert (done.returncode, done.stdout) == (0, b"a\r\nb\r\n2\r\n")


@pytest.mark.parametrize("number", [signal.SIGTERM, pytest.param(signal.SIGKILL, marks=pytest.mark.nightly)])
def test_leaving_ends_the_command_and_its_children(mesh: Mesh, number: signal.Signals) -> None:
    seconds = f"600.{os.getpid()}"
    with terminal(mesh.command("-it", "--", "sh", "-c", f"setsid sleep {seconds} & echo begun; wait")) as shell:
        shell.expect("begun")
        wait_until("the child runs", lambda: processes_with_arguments("sleep", seconds))
        assert shell.modes() != shell.modes_before
        shell.process.send_signal(number)
        shell.process.wait(WAIT_S)
        assert number == signal.SIGKILL or shell.modes() == shell.modes_before
    mesh.wait_no_command_left()
    assert not processes_with_arguments("sleep", seconds)


def test_without_a_remote_terminal_output_is_escaped_and_a_prompt_can_be_answered(mesh: Mesh) -> None:
    script = r"printf '\033]0;title\007sure? '; read answer; echo got $answer"
    with terminal(mesh.command("--", "sh", "-c", script)) as shell:
        assert shell.expect("sure? ") == rb"\x1b]0;title\x07"
        shell.type("yes\r")
        shell.expect("got yes")
        assert shell.process.wait(WAIT_S) == 0


def last_message(connection: WebSocket) -> dict[str, Any]:
    while True:
        message = connection.receive()
        if isinstance(message, str) and (document := json.loads(message)).get("type") not in ("started", "ack"):
            return dict(document)


def test_the_route_needs_the_admin_scope_and_this_nodes_origin(mesh: Mesh) -> None:
    with pytest.raises(FreecloudError, match="admin"):
        open_websocket(mesh.remote(mesh.token("deploy")["token"]), PATH)
    admin = mesh.remote(mesh.token("admin")["token"])
    handshake = {"Upgrade": "websocket", "Sec-WebSocket-Version": "13", "Sec-WebSocket-Key": "A" * 22 + "=="}
    with pytest.raises(FreecloudError) as refused:
        admin.upgrade(PATH, {**handshake, "Origin": "http://other.example"})
    assert refused.value.stable_code == "origin"


def test_a_session_ends_when_its_token_is_revoked(mesh: Mesh) -> None:
    token = mesh.token("admin")
    with closing(open_websocket(mesh.remote(token["token"]), PATH)) as connection:
        connection.send(json.dumps({"command": ["cat"]}))
        assert json.loads(connection.receive())["type"] == "started"
        mesh.other.client.delete(f"/v1/tokens/{token['id']}")
        connection.send(b"\0too late")
        assert json.loads(connection.receive())["problem"]["code"] == "token"
    mesh.wait_no_command_left()


SLEEP = '{"command": ["sleep", "600"]}'


@pytest.mark.parametrize(
    ("messages", "title"),
    [
        ([b"\0data"], "the first message must be a JSON object"),
        (['{"command": []}'], "invalid command"),
        (['{"command": ["sh"], "replica": "web-99"}'], "web has no replica 'web-99'"),
        (['{"command": ["sh"], "tty": true, "term": "a b"}'], "invalid terminal type"),
        (['{"command": ["sh"], "tty": true, "rows": 70000}'], "invalid terminal size"),
        ([SLEEP, '{"type": "resize"}'], "invalid message"),
        ([SLEEP, '{"type": "ack", "bytes": 1}'], "the client acknowledged output that was not sent"),
        ([SLEEP, bytes(300_000)], "the client sent more than 262144 bytes"),
    ],
)
def test_a_wrong_message_is_named_and_ends_the_session(mesh: Mesh, messages: list[str | bytes], title: str) -> None:
    with closing(open_websocket(mesh.other.client, PATH)) as connection:
        for message in messages:
            connection.send(message)
        assert last_message(connection)["problem"]["title"].startswith(title)
    mesh.wait_no_command_left()
