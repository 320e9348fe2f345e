"""`freecloud demo`: run five local nodes with an app, tables and files, then kill the leader to show failover."""

from __future__ import annotations

import argparse
import contextlib
import http.client
import json
import os
import shlex
import shutil
import signal
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from cli import output
from cli.demo import demo_database, demo_files, demo_shards, failure
from cli.demo.child import freecloud
from daemon.client import Client
from daemon.config.home import Home, daemon_pid
from mesh.errors import FailedError, FreecloudError, UsageError

if TYPE_CHECKING:
    from cli.documents import Demo, DemoNode
    from daemon.documents.apps import Replica
    from daemon.documents.credentials import SignInLink
    from daemon.documents.nodes import Node as Member
    from daemon.documents.system import Ready

NODES = ("alpha", "bravo", "charlie", "delta", "echo")
ZONES = ("attic", "attic", "cellar", "cellar", "office")
APP = "guestbook"
GUESTBOOK = Path(__file__).with_name(APP)
"""Package data. In a checkout it is a symbolic link to examples/guestbook."""

STEP_TIMEOUT_S = 120.0
POLL_S = 0.2
REQUESTS_A_SECOND = 20


@dataclass(slots=True)
class Node:
    """One of the demo's five nodes: its state directory, addresses and API client."""

    name: str
    home: Path
    node_id: str = ""
    addresses: dict[str, str] = field(default_factory=dict)
    was_killed: bool = False

    @property
    def client(self) -> Client:
        return Client(Home(self.home).socket)


def run(options: argparse.Namespace) -> int:
    data = demo_database.read_data_set(options.data) if options.data else None
    folder = Path(options.folder).absolute() if options.folder else Path(tempfile.mkdtemp(prefix="freecloud-demo-"))
    folder.mkdir(parents=True, exist_ok=True)
    if any(folder.iterdir()):
        raise UsageError(f"{folder} is not empty", hint="choose another --folder")
    # An app's own user must be able to pass through to its replica's folder.
    folder.chmod(0o711)
    nodes = [Node(name, folder / name) for name in NODES]
    kept = False
    try:
        document = play(nodes, data)
        if options.json:
            output.result(document)
        else:
            _table(document)
        if options.keep:
            kept = True
            _how_to_look(nodes, folder)
        return 0
    except Exception:
        failure.report([node.home for node in nodes], [node.home for node in nodes if node.was_killed])
        raise
    finally:
        if not kept:
            stop_all(nodes)
            shutil.rmtree(folder, ignore_errors=True)


def play(nodes: list[Node], data: demo_database.DataSet | None) -> Demo:
    """The whole story; returns what the final table shows, every cell read from the API after the kill."""
    for number, node in enumerate(nodes):
        start(node, ZONES[number], nodes[0] if number else None)
        output.note(f"{'joined ' if number else 'started'}  {node.name.ljust(8)} {node.addresses['mesh']}")
    _wait("five live nodes", lambda: _alive(nodes[0]) == len(nodes))
    sharded = demo_database.load(nodes)
    rows = sharded + (demo_database.load_data_set(nodes, data) if data else 0)
    _deploy(nodes)
    answers = {node.name: get(node) for node in nodes}
    output.note(
        f"requested {APP} through every node: " + ", ".join(f"{name} → {answer}" for name, answer in answers.items())
    )
    copies = demo_files.upload(nodes, _wait)
    leader = _leader_with_replica(nodes)
    sharded_rows = demo_shards.wait_drained(nodes, sharded, _wait)
    rest = [node for node in nodes if node is not leader]
    load, visitors = Load(rest), demo_database.Visitors(rest)
    with load, visitors:
        _wait("an insert through every node", visitors.are_busy)
        pid = daemon_pid(Home(leader.home))
        if pid is None:
            raise FailedError(f"{leader.name} is not running")
        output.note(f"killing the leader, {leader.name} (kill -9 {pid})")
        leader.was_killed = True
        kill_tree(leader, pid)
        killed_at = time.monotonic()
        new_leader = _wait("a new leader", lambda: _new_leader(rest, leader.name))
        leader_s = time.monotonic() - killed_at
        output.note(f"new leader: {new_leader} after {leader_s:.1f} s")
        demo_database.check_sharded(rest[0])
        _wait("three healthy replicas on the remaining nodes", lambda: _moved_away(rest[0], leader.name))
        moved_s = time.monotonic() - killed_at
        output.note(f"the replica from {leader.name} is healthy on another node after {moved_s:.1f} s")
        files = demo_files.download(rest[-1])
        demo_files.wait_whole(rest, copies, _wait)
        whole_s = time.monotonic() - killed_at
        output.note(f"the chunks from {leader.name} have 3 copies again after {whole_s:.1f} s")
        demo_shards.wait_repaired(rest, _wait)
        shards_s = time.monotonic() - killed_at
        output.note(f"the shards from {leader.name} have 3 copies again after {shards_s:.1f} s")
    inserted = visitors.check(rest[-1])
    output.note(load.summary())
    return {
        "killed": leader.name,
        "nodes": _rows(rest[0], load),
        "new_leader_after_s": round(leader_s, 2),
        "replica_moved_after_s": round(moved_s, 2),
        "requests": sum(load.by_replica.values()) + len(load.failures),
        "failures": len(load.failures),
        "rows": rows,
        "inserted": inserted,
        "files": files,
        "copies_made_after_s": round(whole_s, 2),
        "sharded_rows": sharded,
        "sharded_rows_on_killed": sharded_rows[leader.name],
        "shards_copied_after_s": round(shards_s, 2),
    }


def start(node: Node, zone: str, via: Node | None) -> None:
    """Start one daemon, the first as a mesh of its own, the others with a fresh token each."""
    node.home.mkdir(mode=0o700)
    (node.home / "freecloud.toml").write_text(demo_files.SETTINGS)
    words, token = ["up"], ""
    if via is not None:
        words = ["join", "-"]
        token = via.client.post("/v1/invites", {"uses": 1, "life_ms": 600_000, "labels": []})["token"]
    words += ["--name", node.name, "--zone", zone, "--detach", "--json"]
    ready: Ready = json.loads(freecloud(node.home, *words, timeout_s=STEP_TIMEOUT_S, stdin=token + "\n"))
    node.node_id = ready["id"]
    node.addresses = {name: str(address) for name, address in ready["addresses"].items()}


def get(node: Node) -> str:
    """Open the app through one node's ingress; returns the replica that answered."""
    host, _, port = node.addresses["ingress"].rpartition(":")
    connection = http.client.HTTPConnection(host, int(port), timeout=5)
    try:
        connection.request("GET", "/lines", headers={"Host": f"{APP}.localhost:{port}"})
        response = connection.getresponse()
        content = response.read()
        if response.status != 200:
            raise FailedError(
                f"{node.name} returned HTTP {response.status}", why=content[:200].decode(errors="replace")
            )
        return str(json.loads(content)["replica"])
    except (OSError, http.client.HTTPException) as error:
        raise FailedError(f"no response from {node.name}", why=str(error)) from error
    finally:
        connection.close()


class Load:
    """Sends HTTP requests to the demo's app in the background, and counts the results to show the effect of failover.

    It sends about twenty a second, through each surviving node in turn, without retries.
    """

    def __init__(self, nodes: list[Node]) -> None:
        self._nodes = nodes
        self._end = threading.Event()
        self._thread = threading.Thread(target=self._ask, daemon=True)
        self.by_replica: Counter[str] = Counter()
        self.failures: list[str] = []

    def __enter__(self) -> Load:
        self._thread.start()
        return self

    def __exit__(self, *details: object) -> None:
        self._end.set()
        self._thread.join(timeout=10)

    def _ask(self) -> None:
        turn = 0
        while not self._end.wait(1 / REQUESTS_A_SECOND):
            node = self._nodes[turn % len(self._nodes)]
            turn += 1
            try:
                self.by_replica[get(node)] += 1
            except FreecloudError as error:
                self.failures.append(str(error))

    def summary(self) -> str:
        total = sum(self.by_replica.values())
        text = f"HTTP requests during the failover: {total + len(self.failures)} sent, {len(self.failures)} failed"
        return text + (f" (first: {self.failures[0]})" if self.failures else "")


def kill_tree(node: Node, pid: int | None) -> None:
    """What a power cut of that machine would be: the daemon and everything that its home keeps running."""
    pids = [] if pid is None else [pid]
    for folder in Path("/proc").iterdir():
        if not folder.name.isdigit() or int(folder.name) in (pid, os.getpid()):
            continue
        try:
            words = (folder / "cmdline").read_bytes()
        except OSError:
            continue  # it ended meanwhile
        if str(node.home).encode() in words:
            pids.append(int(folder.name))
    for victim in pids:
        try:
            os.kill(victim, signal.SIGKILL)
        except ProcessLookupError:
            continue  # it ended meanwhile


def stop_all(nodes: list[Node]) -> None:
    """End whatever still runs; the homes are thrown away, so nothing needs to move."""
    for node in nodes:
        if node.home.exists():  # the apps of a daemon that has crashed still run
            kill_tree(node, daemon_pid(Home(node.home)))
    for node in nodes:
        if node.node_id:
            remove_groups(node.node_id)


def remove_groups(node_id: str) -> None:
    """The control groups of a node whose processes were all killed: a real power cut would have taken them, too."""
    end = time.monotonic() + STEP_TIMEOUT_S
    while time.monotonic() < end:
        groups = [place for place, _, _ in os.walk("/sys/fs/cgroup", topdown=False) if f"/freecloud-{node_id}" in place]
        if not groups:
            return
        for group in groups:
            with contextlib.suppress(OSError):  # its last process is still on its way out
                Path(group).rmdir()
        time.sleep(POLL_S / 10)


def _deploy(nodes: list[Node]) -> None:
    began = time.monotonic()
    # Deploy a copy: the package may be installed below a .gitignore that excludes everything.
    with tempfile.TemporaryDirectory() as folder:
        app = shutil.copytree(GUESTBOOK, Path(folder, APP))
        freecloud(nodes[0].home, "deploy", "--manifest", str(app / "app.yaml"), timeout_s=STEP_TIMEOUT_S * 2)
    output.note(f"deployed {APP}: 3 replicas healthy after {time.monotonic() - began:.1f} s")


def _wait(what: str, reached: Callable[[], Any]) -> Any:
    """Ask again and again until the answer is true; this program sees the mesh from outside, by its API alone."""
    limit = time.monotonic() + STEP_TIMEOUT_S
    last = ""
    while time.monotonic() < limit:
        try:
            if answer := reached():
                return answer
        except FreecloudError as error:
            last = str(error)
        time.sleep(POLL_S)
    raise FailedError(f"timed out after {STEP_TIMEOUT_S:.0f} s waiting for {what}", why=last)


def _alive(node: Node) -> int:
    rows: list[Member] = node.client.get("/v1/nodes")["nodes"]
    return sum(row["state"] == "alive" and bool(row["addresses"]["ingress"]) for row in rows)


def _leader_with_replica(nodes: list[Node]) -> Node:
    """The leader, with a replica on it, so that its death moves one.

    Where placement chose three others, two of them are drained for a moment: the replica moves to the one node that
    has none, which is the leader. Draining is what an owner does before switching a machine off.
    """
    client = nodes[0].client
    name = client.get("/v1/status")["quorum"]["leader"]
    leader = next(node for node in nodes if node.name == name)
    holders = _holders(nodes[0])
    if name in holders:
        return leader
    spare = next(node.name for node in nodes if node.name not in holders and node.name != name)
    drained = [spare, holders[0]]
    for other in drained:
        client.post(f"/v1/nodes/{other}/drain", {"on": True})
    output.note(f"draining {' and '.join(drained)} to move a replica to the leader, {name}")
    _wait(f"a replica on {name}", lambda: name in _settled_holders(nodes[0]))
    for other in drained:
        client.post(f"/v1/nodes/{other}/drain", {"on": False})
    return leader


def _settled_holders(node: Node) -> list[str]:
    """Where the replicas are, once there are three, all healthy, and none on its way out."""
    holders = _holders(node)
    return holders if len(holders) == 3 and _healthy(node, "") == 3 else []


def _moved_away(node: Node, dead: str) -> bool:
    holders = _settled_holders(node)
    return bool(holders) and dead not in holders


def _holders(node: Node) -> list[str]:
    return [replica["node"] for replica in _placed(node)]


def _placed(node: Node) -> list[Replica]:
    placed: list[Replica] = node.client.get(f"/v1/apps/{APP}")["placed"]
    return placed


def _new_leader(nodes: list[Node], old: str) -> str:
    leaders = {node.client.get("/v1/status")["quorum"]["leader"] for node in nodes}
    if len(leaders) == 1 and (leader := leaders.pop()) not in (None, old):
        return str(leader)
    return ""


def _healthy(node: Node, dead: str) -> int:
    return sum(replica["health"] == "healthy" and replica["node"] != dead for replica in _placed(node))


def _rows(node: Node, load: Load) -> list[DemoNode]:
    members: list[Member] = node.client.get("/v1/nodes")["nodes"]
    placed = _placed(node)
    rows: list[DemoNode] = []
    for member in members:
        runs = [replica["id"] for replica in placed if replica["node"] == member["name"]]
        rows.append({**member, "runs": runs, "answers": sum(load.by_replica[replica] for replica in runs)})
    return rows


def _table(document: Demo) -> None:
    rows = [
        [row["name"], row["state"], row["role"], row["zone"], ", ".join(row["runs"]) or "-", str(row["answers"])]
        for row in document["nodes"]
    ]
    output.table(["node", "state", "role", "zone", "replicas", "requests"], rows)


def _how_to_look(nodes: list[Node], folder: Path) -> None:
    """Print how to use the nodes. The sign-in link comes last, because it expires soon."""
    living = next(node for node in nodes if daemon_pid(Home(node.home)) is not None)
    port = living.addresses["ingress"].rpartition(":")[2]
    command = shlex.quote(sys.argv[0]) if Path(sys.argv[0]).name == "freecloud" else "freecloud"
    home, homes = shlex.quote(str(living.home)), f"{shlex.quote(str(folder))}/*"
    for line in (
        "",
        f"app:     http://{APP}.localhost:{port}/",
        f"status:  {command} status --home {home}",
        f'sql:     psql "$({command} db url --home {home})"',
        f'stop:    for home in {homes}; do {command} down --now --home "$home"; done',
    ):
        output.note(line, as_is=True)
    link: SignInLink = json.loads(freecloud(living.home, "dashboard", "--json", timeout_s=STEP_TIMEOUT_S))
    output.note("")
    output.note(f"The dashboard link below works once, within {link['expires_in_s']} seconds. To get a new one, run:")
    output.note(f"  {command} dashboard --home {home}", as_is=True)
    output.note(f"dashboard: {link['url']}", as_is=True)
