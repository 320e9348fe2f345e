"""Real daemons in real homes, driven as a user drives them: by the command and by the API."""

from __future__ import annotations

import http.client
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import reduce
from operator import or_
from pathlib import Path
from typing import Any

from cli.demo.demo import Node as DemoNode
from cli.demo.demo import kill_tree
from consensus.ledger.voters import voter_count
from daemon.client import Client
from daemon.config.home import Home, daemon_pid
from mesh.errors import FreecloudError
from tests.e2e.leftovers import kill_members, node_id, remove_groups

WAIT_S = 60.0
"""Tenfold what any single step takes: an event under a deadline, never a measurement."""

POLL_S = 0.1

TIMING = "FREECLOUD_TEST_TIMING"
"""The variable in which tests/conftest.py names the timing profile. Benchmarks leave it unset."""

NO_DOCKER_HUB = "127.0.0.1:1"
"""A closed port, so that a short image name never leads to a public registry."""

COMMAND = (sys.executable, "-m", "cli.main")

TASK_FAILURES: list[str] = []
"""Tracebacks from the logs of destroyed nodes. A node survives a failed task, so tests/conftest.py checks this list."""


@dataclass(frozen=True, slots=True)
class Done:
    """What a command printed and how it ended."""

    status: int
    out: str
    err: str

    @property
    def json(self) -> Any:
        return json.loads(self.out)


def freecloud(
    *words: str,
    stdin: str = "",
    home: Path | None = None,
    timeout: float = 120.0,
    prefix: Sequence[str] = (),
    extra: Mapping[str, str] | None = None,
    command: Sequence[str] = COMMAND,
) -> Done:
    """Run the command as a program of its own.

    Args:
        prefix: What runs it, where it is not to run here: a tool that enters another machine's network.
        extra: Variables of its environment, and so of the daemon that it starts.
        command: The program, if it is not this checkout's.
    """
    done = subprocess.run(
        [*prefix, *command, *words],
        input=stdin,
        capture_output=True,
        text=True,
        timeout=timeout,
        env=command_environment(home, extra or {}),
    )
    return Done(done.returncode, done.stdout, done.stderr)


def with_overrides(*words: str) -> tuple[str, ...]:
    """Let a later flag replace a helper's default. The CLI refuses two values."""
    groups: list[list[str]] = []
    for word in map(str, words):
        if word.startswith("--") or not groups:
            groups.append([])
        groups[-1].append(word)
    repeatable = ("--label", "--keeper")
    last = {" ".join(each) if each[0].startswith(repeatable) else each[0].partition("=")[0]: each for each in groups}
    return tuple(word for each in last.values() for word in each)


def command_environment(home: Path | None, extra: Mapping[str, str]) -> dict[str, str]:
    environment = {key: value for key, value in os.environ.items() if not key.startswith("FREECLOUD_")}
    if TIMING in os.environ:
        environment["FREECLOUD_TIMING"] = os.environ[TIMING]
    environment["FREECLOUD_DOCKER_HUB_MIRROR"] = NO_DOCKER_HUB
    return environment | ({} if home is None else {"FREECLOUD_HOME": str(home)}) | dict(extra)


@dataclass(slots=True)
class Daemon:
    """One node of the cluster."""

    name: str
    home: Path
    addresses: dict[str, str] = field(default_factory=dict)
    prefix: tuple[str, ...] = ()
    environment: dict[str, str] = field(default_factory=dict)
    command: Sequence[str] = COMMAND

    @property
    def client(self) -> Client:
        return Client(Home(self.home).socket)

    @property
    def pid(self) -> int | None:
        return daemon_pid(Home(self.home))

    def run(self, *words: str, stdin: str = "") -> Done:
        return freecloud(
            *words, stdin=stdin, home=self.home, prefix=self.prefix, extra=self.environment, command=self.command
        )

    def begin(self, *words: str) -> subprocess.Popen[str]:
        """A command that is not waited for: somebody reads what it says, and may interrupt it."""
        pipe, environment = subprocess.PIPE, command_environment(self.home, self.environment)
        return subprocess.Popen(
            [*self.prefix, *self.command, *words], stdout=pipe, stderr=pipe, text=True, env=environment
        )

    def up(self, *flags: str) -> Done:
        done = self.run("up", "--detach", "--json", *with_overrides("--name", self.name, *flags))
        if done.status == 0:
            self.addresses = done.json["addresses"]
        return done

    def join(self, token: str, *flags: str) -> Done:
        flags = with_overrides("--name", self.name, *flags)
        done = self.run("join", "-", "--detach", "--json", *flags, stdin=token + "\n")
        if done.status == 0:
            self.addresses = done.json["addresses"]
        return done

    def status(self) -> dict[str, Any]:
        answer: dict[str, Any] = self.client.get("/v1/status")
        return answer

    def applied(self) -> Counter[int]:
        """Return the last applied index of each Raft group. Group 0 has the cluster state and the SQL tables."""
        status = self.status()
        groups = self.client.get("/v1/groups")["groups"] if status["mesh"]["feature_level"] else []
        return Counter({0: status["quorum"]["index"]} | {group["group"]: group["index"] for group in groups})

    def signal_daemon(self, number: signal.Signals) -> None:
        """Of a daemon that runs: to pid 0 it would go to whoever runs the tests."""
        pid = self.pid
        assert pid is not None, f"no daemon of {self.name} runs"
        os.kill(pid, number)

    def kill_daemon(self) -> None:
        """kill -9 of the daemon alone; its shims and apps stay."""
        pid = self.pid
        if pid is not None:
            os.kill(pid, signal.SIGKILL)
            wait_until("the daemon is gone", lambda: self.pid is None)

    def destroy(self) -> None:
        """What a power cut would leave: nothing of this node runs."""
        pid = self.pid
        known = node_id(self.home)
        if pid is not None:
            kill_tree(DemoNode(self.name, self.home), pid)
            wait_until("the daemon is gone", lambda: self.pid is None)  # it may be in the middle of a slow write
        kill_members(self.home)
        remove_groups(known)
        with suppress(OSError):  # the test may have removed the log
            log = Home(self.home).daemon_log.read_text(errors="replace")
            found = re.findall(r"Traceback of .*\n(?: .*\n)*(?!InjectedFault| ).*", log)
            TASK_FAILURES.extend(f"{self.name}: {text}" for text in found[:3])

    def get(
        self, app: str, path: str = "/", *, timeout: float = 10.0, method: str = "GET"
    ) -> tuple[int, dict[str, str], bytes]:
        """One request through this node's ingress, retrying nothing."""
        host, _, port = self.addresses["ingress"].rpartition(":")
        connection = http.client.HTTPConnection(host.strip("[]"), int(port), timeout=timeout)
        try:
            connection.request(method, path, headers={"Host": f"{app}.localhost:{port}"})
            response = connection.getresponse()
            return response.status, {key.lower(): value for key, value in response.getheaders()}, response.read()
        finally:
            connection.close()

    def listens(self) -> set[tuple[str, int]]:
        """Where its daemon can be spoken to over a network: (protocol, port)."""
        sockets, found = set(), set()
        for descriptor in Path(f"/proc/{self.pid}/fd").iterdir():
            with suppress(FileNotFoundError):  # closed since
                sockets.add(str(descriptor.readlink()))
        for kind in ("tcp", "tcp6", "udp", "udp6"):
            for line in Path(f"/proc/{self.pid}/net/{kind}").read_text().splitlines()[1:]:
                _, here, there, *rest = line.split()
                if f"socket:[{rest[6]}]" in sockets and there.endswith(":0000"):
                    found.add((kind, int(here.rpartition(":")[2], 16)))
        return found

    def open_socket(self) -> socket.socket:
        """A socket on this node's machine, not connected yet."""
        return socket.socket()


MEMORY = ("log", "snapshots", "parts", "boot")


def forget(node: Daemon) -> None:
    """An emptied disk: the identity and whom to call are there, all that was remembered is gone."""
    for part in MEMORY:
        path = node.home / part
        shutil.rmtree(path) if path.is_dir() else path.unlink()


class Cluster:
    """Several daemons in one folder."""

    def __init__(self, folder: Path, command: Sequence[str] = COMMAND) -> None:
        self.folder = folder
        self.command = command
        folder.mkdir(exist_ok=True)
        # An app's own user must be able to pass through to its replica's folder.
        folder.chmod(0o711)
        self.nodes: list[Daemon] = []
        self.environment: dict[str, str] = {}
        """Of the commands of nodes that are added from now on, and so of their daemons."""
        self.prefix: tuple[str, ...] = ()
        """Runs those commands, for example as another user."""

    def start(self, count: int, *flags: str) -> list[Daemon]:
        """Start one mesh of this many nodes and return them when it has settled."""
        for _ in range(count):
            self.add(*flags)
        self.settle()
        return self.nodes

    def new_node(self, name: str) -> Daemon:
        """Return a node in this cluster's folder. It is not started, and is not in `nodes`."""
        environment = dict(self.environment)
        return Daemon(name, self.folder / name, prefix=self.prefix, environment=environment, command=self.command)

    def add(self, *flags: str) -> Daemon:
        """One more node: the first makes the mesh, the others join with a token of their own."""
        node = self.new_node(f"n{len(self.nodes) + 1}")
        if not self.nodes:
            done = node.up(*flags)
        else:
            done = node.join(self.token(), *flags)
        assert done.status == 0, done.err + self._log(node)
        self.nodes.append(node)
        return node

    def with_quick_alerts(self, count: int) -> None:
        """Let the alerts of the first nodes, which have yet to start, open and resolve after a second."""
        for number in range(1, count + 1):
            (home := self.folder / f"n{number}").mkdir(mode=0o711, exist_ok=True)
            (home / "freecloud.toml").write_text("[limits]\nalert_after_s = 1\nalert_resolve_s = 1\n")

    def token(self, uses: int = 1, expires: str = "10m") -> str:
        done = self.nodes[0].run("invite", "--uses", str(uses), "--expires", expires)
        assert done.status == 0, done.err
        return done.out.strip()

    @staticmethod
    def alive(node: Daemon) -> int:
        rows = node.client.get("/v1/nodes")["nodes"]
        return sum(row["state"] == "alive" and bool(row["addresses"]["ingress"]) for row in rows)

    def leader(self) -> Daemon:
        """The node that a majority of the living takes for the leader."""

        def agreed() -> Daemon | None:
            living = [node for node in self.nodes if node.pid is not None]
            named = Counter(node.status()["quorum"]["leader"] for node in living)
            for name, count in named.items():
                if count > len(living) // 2:
                    return next((node for node in living if node.name == name), None)
            return None

        return wait_until("one leader", agreed)

    def wait_voters(self) -> None:
        """Wait until each node knows the full set of voters. From then on the mesh outlives its leader."""
        rows = self.nodes[0].client.get("/v1/nodes")["nodes"]
        count = voter_count(len(self.nodes) - sum(row.get("part_time", False) for row in rows))
        wait_until("all vote", lambda: all(len(node.status()["quorum"]["voters"]) == count for node in self.nodes))

    def settle(self) -> None:
        """Wait until the nodes see each other, agree on the voters and the leader, and have applied everything."""
        wait_until("all see all", lambda: all(self.alive(node) == len(self.nodes) for node in self.nodes))
        self.wait_voters()

        def agree() -> bool:
            leaders = {node.status()["quorum"]["leader"] for node in self.nodes}
            return len(leaders) == 1 and None not in leaders

        wait_until("all follow one leader", agree)
        self.wait_applied()

    def wait_applied(self) -> None:
        """Wait until every running trusted node has applied all that was acknowledged before this call."""
        nodes = [node for node in self.nodes if node.pid is not None and node.status()["node"].get("trusted", True)]
        newest = reduce(or_, (node.applied() for node in nodes))
        wait_until("all nodes have applied", lambda: all(node.applied() >= newest for node in nodes))

    def stop(self) -> None:
        for node in self.nodes:
            node.destroy()

    @staticmethod
    def _log(node: Daemon) -> str:
        path = Home(node.home).daemon_log
        return path.read_text(errors="replace")[-2000:] if path.exists() else ""


def wait_until[T](what: str, reached: Callable[[], T | None], limit_s: float = WAIT_S, poll_s: float = POLL_S) -> T:
    """Ask from outside, by the API, until the answer is true; fails after the limit with the last error."""
    end = time.monotonic() + limit_s
    last = ""
    while time.monotonic() < end:
        try:
            if answer := reached():
                return answer
        except (FreecloudError, OSError, AssertionError) as error:
            last = str(error)
        time.sleep(poll_s)
    raise AssertionError(f"waited {limit_s:.0f} s for: {what}. {last}")


@contextmanager
def cluster(folder: Path, command: Sequence[str] = COMMAND) -> Iterator[Cluster]:
    """A cluster that is gone afterwards, whatever happened."""
    made = Cluster(folder, command)
    try:
        yield made
    except Exception as error:
        for node in made.nodes:  # their homes go with the test
            with suppress(OSError):
                error.add_note(f"the log of {node.name} ends:\n{made._log(node)}")
        raise
    finally:
        made.stop()
