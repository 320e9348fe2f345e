"""Real daemons serve the documented RPC methods and no others, each only to callers with its role."""

from __future__ import annotations

import json
import shutil
import socket
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import msgpack
import pytest

from daemon.edge.hosted import STANDALONE
from daemon.edge.standalone.location import Location, encode_location
from gossip.stream_probe import STREAM_PROBE
from mesh.errors import RefusedError
from mesh.names import NodeId, Role
from tests.e2e import strace
from tests.e2e.cluster import Daemon, cluster
from tests.e2e.insider import insider, refused
from tests.e2e.method_table import TABLE
from tests.tools.declared import methods, tunnels
from tests.unit.mesh.nodes import soon
from tests.unit.mesh.ways_in import WAYS, is_meant, ways_in

ON_HOSTED_NODES = (
    "hosted.started-with",
    "sleep.await-activity",
    "standalone.list-builds",
    "standalone.fetch-build",
    "quota.await-traffic",
)

NO_MESSAGE = b"\xc1"
"""Whoever is told so has got past the check of its role, and has changed nothing."""


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return probe.getsockname()[1]


def start(node: Daemon, started: ExitStack) -> None:
    flags = f"--home={node.home}", f"--name={node.name}"
    process = strace.start((), node.home, *flags, module="tests.e2e.method_table", extra=node.environment)
    started.callback(strace.release, process)
    assert process.wait_ready(), process.lines


@pytest.fixture(scope="module")
def nodes() -> Iterator[list[Daemon]]:
    """A trusted node, an untrusted one and a hosted one."""
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    with ExitStack() as started, cluster(folder) as made:
        first, guest, hosted = made.nodes = [Daemon(name, folder / name) for name in ("first", "guest", "hosted")]
        start(first, started)
        assert guest.join(first.run("invite", "--untrusted").out.strip()).status == 0
        guest.kill_daemon()
        start(guest, started)
        added = first.client.post("/v1/nodes", {"provider": "manual", "url": "https://127.0.0.1:9", "name": "hosted"})
        port = str(free_port())
        bucket = Location("url", (("url", f"http://127.0.0.1:{port}"),), (), "", "0" * 32)  # its own port, so no index
        hosted.environment = added["variables"] | {"PORT": port, STANDALONE: encode_location(bucket)}
        start(hosted, started)
        yield made.nodes
    shutil.rmtree(folder, ignore_errors=True)


def place_of(node: Daemon) -> tuple[NodeId, str]:
    (row,) = [row for row in node.client.get("/v1/nodes")["nodes"] if row["name"] == node.name]
    return row["id"], row["addresses"]["mesh"]


def table_of(node: Daemon, part: str) -> dict[str, Role]:
    return {name: Role(role) for name, role in json.loads((node.home / TABLE).read_text())[part].items()}


def test_what_nodes_answer_is_what_stands_in_the_code(nodes: list[Daemon]) -> None:
    trusted, guest, hosted = (table_of(node, "methods") for node in nodes)
    declared = methods()
    assert hosted == {name: method.role for name, method in declared.items() if method.allow_untrusted}
    assert guest == {name: role for name, role in hosted.items() if name not in ON_HOSTED_NODES}
    assert trusted | hosted == {name: method.role for name, method in declared.items()}
    assert trusted.keys() & guest.keys() == {STREAM_PROBE.name, "app.exec", "app.logs", "untrusted.await-report"}
    assert table_of(nodes[0], "tunnels") == tunnels()
    assert table_of(nodes[1], "tunnels") == {
        kind: tunnels()[kind] for kind in ("app.exec-session", "ingress", "mesh.bridge", "mesh.join", "mesh.landing")
    }


@pytest.mark.parametrize(
    ("flags", "roles"),
    [(("--untrusted",), {Role.MEMBER}), ((), {Role.MEMBER, Role.TRUSTED})],
    ids=["untrusted", "observer"],
)
async def test_a_daemon_answers_each_method_in_each_way_to_its_role_alone(
    nodes: list[Daemon], flags: tuple[str, ...], roles: set[Role], tmp_path: Path
) -> None:
    node = nodes[0]
    table, count = table_of(node, "methods"), refused(node, "method")
    asked, address = place_of(node)
    async with insider(node, tmp_path, *flags) as member, ways_in(member.node, asked, address) as ways:
        for method in (*methods().values(), replace(STREAM_PROBE, name="not.declared")):
            for way in WAYS:
                code = await ways.ask(way, method, NO_MESSAGE)
                count += code == "refused"
                if table.get(method.name) not in roles:
                    assert code == "refused", (method.name, way)
                elif is_meant(way, method):
                    assert code == "protocol", (method.name, way)
        for kind in (*tunnels(), "not.declared"):
            if tunnels().get(kind) not in roles:
                with pytest.raises(RefusedError, match="unknown or not allowed for this caller"):
                    await member.node.peers.open_tunnel(asked, kind, b"", deadline=soon())
    assert refused(node, "method") > count


@pytest.mark.parametrize(
    ("flags", "name", "message"),
    [
        (("--untrusted",), "gossip.stream-probe", msgpack.packb(["push-pull", 1, [None]])[:-1] * 500 + b"\xc0"),
        ((), "chunks.ask", msgpack.packb(["chunk.ask", 1, []])),
    ],
    ids=["nested without end", "an old version without its fields"],
)
async def test_a_malformed_request_of_a_member_ends_no_daemon(
    nodes: list[Daemon], flags: tuple[str, ...], name: str, message: bytes, tmp_path: Path
) -> None:
    node, pid = nodes[0], nodes[0].pid
    async with insider(node, tmp_path, *flags) as member, ways_in(member.node, *place_of(node)) as ways:
        for way in ("question", "stream"):
            refused = node.status()["refused"]["frame"]
            assert await ways.ask(way, methods()[name], message) == "protocol"
            assert node.status()["refused"]["frame"] == refused + 1
    assert node.pid == pid
