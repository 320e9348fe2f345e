"""The bytes per month that each kind of link sends while the mesh is idle.

Each kind gets its own mesh of real daemons in network namespaces. A router between them counts whole IP packets, so the
figures include TCP, acknowledgements, WebSocket and every layer of TLS, but not Ethernet. A hosted node is behind nginx
with TLS, and its figure is what it sends to all nodes together. So is a trusted relay's. The other figures are both
directions of one pair: the leader and a follower, but two followers for WebRTC.
Meshes with a relay have a bucket, a table and an app. All are measured together for `--count` seconds, and scaled to
30 days. Then the part-time node is suspended, and its mesh is measured again.
"""

from __future__ import annotations

import json
import os
import signal
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass

from bench import transports
from bench.harness import Claim, Figure, Run, main
from bench.meshes import moment, scratch, unmeasured
from bench.samples import NotMeasuredError
from bench.transports import Pair, check, write_app
from tests.e2e.hosted import Service
from tests.e2e.internet import Internet, Machine, Node, internet, missing

MONTH_S = 30 * 24 * 3600
RELAY_GB_MAX = 1.0

SETTLE_S = 40.0
"""The time for new nodes to finish gossiping, and for a mesh to stop looking eagerly for a node that has gone."""

COUNTER = "table ip count {{ chain forward {{ type filter hook forward priority 0; {rules} }}; }}"


@dataclass(frozen=True, slots=True)
class Meter:
    """Counts the packets that pass one mesh's router."""

    name: str
    basis: str
    net: Internet
    is_intact: Callable[[], bool]  # whether the mesh still has the links that the figure is about
    target: float | None = None
    part_time: Node | None = None

    def read(self) -> int:
        listed = json.loads(self.net.core.run("nft", "-j", "list", "table", "ip", "count"))["nftables"]
        return sum(part["counter"]["bytes"] for each in listed if "rule" in each for part in each["rule"]["expr"][-1:])


def count(net: Internet, sender: Machine, peer: Machine | None = None) -> None:
    """Count all that a machine sends, or both directions between it and a peer."""
    one, other = sender.site.public_address, peer.site.public_address if peer else ""
    rules = [f"ip saddr {one}"]
    if other:
        rules = [f"ip saddr {one} ip daddr {other}", f"ip saddr {other} ip daddr {one}"]
    net.core.run("nft", "-f", "-", stdin=COUNTER.format(rules="".join(f"{rule} counter; " for rule in rules)) + "\n")


def of_pair(name: str, net: Internet, pair: Pair, transport: str) -> Meter:
    moment(f"a link by {transport}", lambda: pair.link().get("transport") == transport)
    count(net, pair.near.machine, pair.far.machine)
    return Meter(name, "both directions", net, lambda: pair.link().get("transport") == transport)


def relayed_by_trusted(net: Internet, stack: ExitStack) -> Meter:
    pair = transports.behind_nat(net)
    moment("a relayed link", lambda: pair.link().get("transport") == "relay")
    count(net, net.cluster.nodes[0].machine)  # type: ignore[attr-defined]
    basis = "sent by the relay, with its own two links"
    return Meter("relayed by a trusted node", basis, net, lambda: pair.link().get("transport") == "relay")


def with_hosted(net: Internet, stack: ExitStack, *flags: str, idle_s: int = 300) -> tuple[Node, Service]:
    first = net.node(net.machine("symmetric"), "n1")
    first.home.mkdir(mode=0o711)
    (first.home / "freecloud.toml").write_text(f"[limits]\nsleep_idle_s = {idle_s}\n")
    check(first.up())
    service = stack.enter_context(closing(Service.add(net, first, "box", *flags)))
    service.start()
    moment("the hosted node to connect", lambda: first.client.get("/v1/nodes/box")["state"] == "alive")
    count(net, service.machine)
    return first, service


def hosted_awake(net: Internet, stack: ExitStack) -> Meter:
    first, _ = with_hosted(net, stack)
    basis = "sent by it to one trusted node"
    return Meter("hosted node, awake", basis, net, lambda: first.client.get("/v1/nodes/box")["state"] == "alive")


def hosted_asleep(net: Internet, stack: ExitStack) -> Meter:
    first, _ = with_hosted(net, stack, "--sleeps", idle_s=10)
    basis = "sent by it while its container still runs"
    return Meter("hosted node, asleep", basis, net, lambda: bool(first.client.get("/v1/nodes/box")["asleep"]))


def relayed_by_hosted(net: Internet, stack: ExitStack, *, has_part_time: bool = False) -> Meter:
    """Three trusted nodes that meet only through a hosted node. The last may be part-time."""
    first, _ = with_hosted(net, stack, "--sleeps")
    nodes = [first, *(net.node(net.machine("symmetric"), name) for name in ("n2", "n3"))]
    for node in nodes[1:]:
        check(node.join(first.run("invite").out.strip(), *["--part-time"] * (has_part_time and node is nodes[-1])))
    (net.folder / "file").write_bytes(os.urandom(100_000))
    check(first.run("storage", "upload", str(net.folder / "file")))
    check(first.run("db", "query", "CREATE TABLE notes (id int PRIMARY KEY)"))
    check(first.run("nodes", "label", "n1", "side=far"))
    check(first.run("deploy", "--manifest", str(write_app(net.folder / "zeroes"))))

    def is_intact() -> bool:
        return bool(first.client.get("/v1/nodes/n2")["link"]["transport"] == "relay")

    name = "hosted relay, two nodes and a part-time one" if has_part_time else "hosted relay, three voters"
    return Meter(name, "sent by the hosted node", net, is_intact, RELAY_GB_MAX, nodes[-1] if has_part_time else None)


def part_time_by_tcp(net: Internet, stack: ExitStack) -> Meter:
    far, near = net.node(net.machine(), "far"), net.node(net.machine(), "near")
    check(far.up(*transports.listening(far)))
    check(near.join(net.cluster.token(), "--part-time", *transports.listening(near)))
    count(net, near.machine, far.machine)
    return Meter("part-time node by TCP", "both directions", net, lambda: far.run("status").status == 0, None, near)


MESHES: dict[str, Callable[[Internet, ExitStack], Meter]] = {
    "hosted-relay": relayed_by_hosted,
    "hosted-relay-part-time": lambda net, stack: relayed_by_hosted(net, stack, has_part_time=True),
    "hosted-asleep": hosted_asleep,
    "hosted": hosted_awake,
    "part-time": part_time_by_tcp,
    "relay": relayed_by_trusted,
    "webrtc": lambda net, _: of_pair("WebRTC", net, transports.behind_nat(net, "--stun", net.stun), "webrtc"),
    "websocket": lambda net, _: of_pair("WebSocket", net, transports.over_websocket(net, edge=True), "websocket"),
    "tcp": lambda net, _: of_pair("TCP", net, transports.over_tcp(net), "tcp"),
}


@contextmanager
def suspended(node: Node) -> Iterator[None]:
    """Stop a daemon and drop its packets, as when a laptop's lid is closed."""
    pid = node.pid
    assert pid is not None, "the node was started"
    node.machine.block()
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def observe(run: Run, meters: list[Meter], suffix: str = "") -> None:
    time.sleep(SETTLE_S)
    starts = [(meter.read(), time.monotonic()) for meter in meters]
    time.sleep(run.count)
    rates = [(one.read() - sent) / (time.monotonic() - at) for one, (sent, at) in zip(meters, starts, strict=True)]
    for meter, rate in zip(meters, rates, strict=True):
        if not meter.is_intact():
            raise NotMeasuredError(f"{meter.name}: the links changed during the measurement")
        basis = f"{meter.basis}; {rate:.0f} B/s over {run.count} s"
        run.figure(Figure(meter.name + suffix, rate * MONTH_S / 1e9, "GB a month", basis, target=meter.target))


def measure(run: Run) -> None:
    if why := missing():
        raise NotMeasuredError(why)
    with ExitStack() as stack:
        stack.enter_context(unmeasured())
        meters = []
        for name in run.parts:
            run.note(name)
            meters.append(MESHES[name](stack.enter_context(internet(stack.enter_context(scratch()))), stack))
        observe(run, meters)
        if sleepers := [(meter, meter.part_time) for meter in meters if meter.part_time is not None]:
            for _, node in sleepers:
                stack.enter_context(suspended(node))
            observe(run, [meter for meter, _ in sleepers], ", suspended")


CLAIM = Claim("idle_traffic", __doc__ or "", measure, smoke=10, full=90, realtime=False, parts=tuple(MESHES))

if __name__ == "__main__":
    sys.exit(main(CLAIM))
