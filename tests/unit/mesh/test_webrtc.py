"""The parts of the WebRTC transport that run without aiortc."""

from __future__ import annotations

import socket
import struct
from collections import deque
from pathlib import Path

import pytest
import trio

from mesh.errors import ProtocolError, RefusedError, UnreachableError
from mesh.webrtc import flow, probe, process
from mesh.webrtc.diagnosis import Side, can_connect, explain
from mesh.webrtc.flow import ACK, DATA, END, PAYLOAD_BYTES_MAX, Flow
from mesh.webrtc.probe import Prober, mapped_address
from mesh.webrtc.sdp import CANDIDATES_MAX, sanitize
from mesh.webrtc.service import CODEC, CONNECT, SDP_BYTES_MAX, Description, Network, Stun, WebRtc
from tests.unit.daemon.test_loaded_modules import AT_START, loaded_by
from tests.unit.mesh.nodes import Node, make_nodes, running, soon, wait_linked

HEAD = "v=0\r\nm=application 9 UDP/DTLS/SCTP webrtc-datachannel\r\n"


def candidate(host: str, kind: str = "host", port: int = 5000, protocol: str = "udp") -> str:
    return f"a=candidate:f 1 {protocol} 1 {host} {port} typ {kind}\r\n"


def test_only_udp_candidates_at_unicast_addresses_are_kept() -> None:
    kept = candidate("192.168.1.2") + candidate("2001:db8::1") + candidate("198.51.100.1", "srflx")
    hosts = ("a.local", "example.org", "127.0.0.1", "::1", "169.254.0.7", "224.0.0.251", "255.255.255.255", "0.0.0.0")
    dropped = "".join(map(candidate, (*hosts, "::ffff:127.0.0.1")))
    dropped += candidate("10.0.0.1", "relay") + candidate("10.0.0.1", port=0) + candidate("10.0.0.1", protocol="tcp")
    assert sanitize(HEAD + dropped + kept) == HEAD + kept + "a=end-of-candidates\r\n"


def test_many_interfaces_do_not_displace_the_public_address() -> None:
    public = candidate("198.51.100.1", "srflx")
    result = sanitize(HEAD + "".join(candidate(f"172.17.{number}.1") for number in range(100)) + public)
    assert public in result
    assert result.count("a=candidate") <= CANDIDATES_MAX


@pytest.mark.parametrize(
    "sdp", ["", "v=0\r\nm=video 9 x\r\n", HEAD + HEAD, HEAD + "a=x\n" + candidate("a.local"), HEAD + "a=\u2028\r\n"]
)
def test_a_description_of_anything_else_is_refused(sdp: str) -> None:
    with pytest.raises(ProtocolError, match="invalid WebRTC session description"):
        sanitize(sdp)


def test_a_description_has_a_size_limit() -> None:
    with pytest.raises(ProtocolError):
        CONNECT.decode_request(CODEC.encode(Description("x" * (SDP_BYTES_MAX + 1))))


def network(interfaces: str, stun: Stun = Stun.NOT_SET) -> Network:
    return Network(tuple(interfaces.split()), stun)


@pytest.mark.parametrize(
    ("one", "other", "expected"),
    [
        (network("192.168.1.2/24"), network("192.168.1.3/24", Stun.SILENT), True),
        (network("192.168.1.2/24"), network("192.168.2.3/24"), False),
        (network("192.168.1.2/24"), network("192.168.1.2/24"), False),
        (network("192.168.1.2/24 172.17.0.1/16"), network("10.0.0.2/24 172.17.0.1/16"), False),
        (network("192.168.1.2/24", Stun.SAME_PORT), network("10.0.0.2/24", Stun.OTHER_PORT), True),
        (network("192.168.1.2/24", Stun.SAME_PORT), network("10.0.0.2/24"), False),
        (network("192.168.1.2/24"), network("198.51.100.1/24"), True),
        (network("192.168.1.2/24"), network("198.51.100.1/24", Stun.SILENT), False),
        (network("192.168.1.2/24 2001:db8:1::1/64"), network("10.0.0.2/24 2001:db8:2::1/64"), True),
        (network("192.168.1.2/24 fd00::1/64"), network("10.0.0.2/24 2001:db8:2::1/64"), False),
        (network(""), network(""), False),
    ],
)
def test_an_attempt_is_made_only_if_it_may_succeed(one: Network, other: Network, expected: bool) -> None:
    assert can_connect(one, other) is can_connect(other, one) is expected


def test_an_invalid_interface_is_a_protocol_error() -> None:
    with pytest.raises(ProtocolError, match="invalid interface"):
        can_connect(network("10.0.0.1/8"), network("nonsense"))


@pytest.mark.parametrize(
    ("one", "other", "words"),
    [
        (Stun.NOT_SET, Stun.NOT_SET, "no STUN server is set on a and b (restart both nodes with `--stun"),
        (Stun.SAME_PORT, Stun.NOT_SET, "no STUN server is set on b (restart b with `--stun"),
        (Stun.SILENT, Stun.OTHER_PORT, "did not answer a, so UDP is probably blocked"),
        (Stun.SAME_PORT, Stun.UNRESOLVED, "no IPv4 address was found for the STUN server of b"),
        (Stun.SAME_PORT, Stun.OTHER_PORT, "the NAT in front of b uses random ports"),
        (Stun.SAME_PORT, Stun.SAME_PORT, "no UDP packets passed between a and b"),
    ],
)
def test_a_failure_names_the_node_and_the_cause(one: Stun, other: Stun, words: str) -> None:
    assert words in str(explain(Side("a", network("10.0.0.1/24", one)), Side("b", network("10.1.0.1/24", other))))


def binding_response(transaction: bytes, port: int) -> bytes:
    attributes = struct.pack("!HH5s3x", 0x8022, 5, b"a b c") + struct.pack("!HHxBH4x", 0x20, 8, 1, port ^ 0x2112)
    return struct.pack("!HHI12s", 0x0101, len(attributes), 0x2112A442, transaction) + attributes


def test_only_a_whole_answer_to_the_same_transaction_counts() -> None:
    packet = binding_response(b"t" * 12, 40000)
    assert mapped_address(packet, b"t" * 12) == ("33.18.164.66", 40000)  # four zero bytes, XOR the cookie
    assert mapped_address(packet, b"u" * 12) is None
    assert all(mapped_address(packet[:length], b"t" * 12) is None for length in range(len(packet)))


@pytest.mark.parametrize(("shift", "expected"), [(0, Stun.SAME_PORT), (1, Stun.OTHER_PORT), (None, Stun.SILENT)])
async def test_the_probe_repeats_its_request_and_compares_ports(
    shift: int | None, expected: Stun, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The STUN server is a double on loopback, which answers the first request with garbage."""
    monkeypatch.setattr(probe, "WAITS_S", (0.01, 0.01 if shift is None else 60))

    async def answer() -> None:
        await server.sendto(b"garbage", (await server.recvfrom(100))[1])
        request, sender = await server.recvfrom(100)
        if shift is not None:
            await server.sendto(binding_response(request[8:20], sender[1] ^ shift), sender)

    with trio.socket.socket(type=socket.SOCK_DGRAM) as server:
        await server.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{server.getsockname()[1]}"
        async with trio.open_nursery() as nursery:
            nursery.start_soon(answer)
            found = await Prober(address).probe()
    assert (found.network.stun, found.stun_server) == (expected, "" if shift is None else address)


async def test_a_stun_server_needs_an_ipv4_address() -> None:
    assert (await Prober("[::1]:3478").probe()).network.stun is Stun.UNRESOLVED


def simulate(bytes_per_s: float, round_trip_s: float) -> tuple[float, float]:
    """Send at full speed through a bottleneck. Return the share used, and the longest queue after 10 s."""
    sender, receiver = Flow(), Flow()
    acknowledgements: deque[tuple[float, bytes]] = deque()
    now = free_at = queue_s = 0.0
    sent = 0
    while now < 30:
        while sender.can_send():
            free_at = max(free_at, now) + PAYLOAD_BYTES_MAX / bytes_per_s
            queue_s = max(queue_s, free_at - now) if now > 10 else 0.0
            payload = receiver.receive(free_at, sender.send(now, bytes(PAYLOAD_BYTES_MAX)))
            sent += len(payload)
            if message := receiver.delivered(len(payload)):
                acknowledgements.append((free_at + round_trip_s, message))
        now, message = acknowledgements.popleft()
        sender.receive(now, message)
    return sent / now / bytes_per_s, queue_s


@pytest.mark.parametrize(("bytes_per_s", "round_trip_s"), [(250_000, 0.02), (600_000, 0.15), (2_000_000, 0.001)])
def test_the_window_fills_a_slow_path_and_keeps_its_queue_short(bytes_per_s: float, round_trip_s: float) -> None:
    used, queue_s = simulate(bytes_per_s, round_trip_s)
    assert used > 0.9
    assert queue_s < 0.25


@pytest.mark.parametrize("message", [b"", b"\x09", ACK, ACK + (1).to_bytes(4), ACK + bytes(4), END + b"x"])
def test_a_malformed_message_is_refused(message: bytes) -> None:
    with pytest.raises(ProtocolError, match="invalid data channel message"):
        Flow().receive(0.0, message)


def test_a_peer_cannot_exceed_the_window() -> None:
    receiver = Flow()
    receiver.receive(0.0, DATA + bytes(flow.WINDOW_BYTES_MAX))
    with pytest.raises(ProtocolError, match="exceeded"):
        receiver.receive(0.0, DATA + b"x")


def test_a_fresh_node_loads_only_the_entry_point() -> None:
    loaded = loaded_by(AT_START)
    assert {name for name in loaded if name.startswith("mesh.webrtc.")} == {"mesh.webrtc.service"}
    assert not loaded & {"aiortc", "aioice", "ifaddr"}
    assert not loaded_by("mesh.webrtc.negotiation") & {"aiortc", "aioice", "asyncio"}


@pytest.mark.parametrize(
    ("gateways", "error", "words"),
    [
        ("", RefusedError, "no STUN server is set on a"),
        ("a", RefusedError, "no STUN server is set on b"),
        ("ab", UnreachableError, "cannot start the WebRTC process on b: No such file"),
    ],
)
async def test_a_node_that_cannot_take_part_says_why(
    gateways: str, error: type[Exception], words: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`gateways` has the nodes that know of a gateway."""
    monkeypatch.setattr(process, "PROGRAM", (str(tmp_path / "missing"),))
    monkeypatch.setattr(probe, "_interfaces", lambda: ("198.51.100.1/24",))
    a, b = make_nodes(tmp_path, 2)
    names = {a.id: "a", b.id: "b"}

    def transport(node: Node) -> WebRtc:
        known = names[node.id] in gateways
        return WebRtc(
            node.id,
            node.peers,
            node.server,
            stun="",
            has_gateway=lambda: known,
            name_of=names.__getitem__,
            environment={},
        )

    ours, theirs = transport(a), transport(b)
    async with running([a, b]) as nursery:
        await nursery.start(ours.run)
        await nursery.start(theirs.run)
        a.peers.connect_soon(b.id)
        await wait_linked(a, b)
        with pytest.raises(error, match=words):
            await ours.open(b.id)
        if "b" not in gateways:
            with pytest.raises(RefusedError, match="no STUN server is set on b"):
                await a.peers.call(b.id, CONNECT, Description(HEAD), deadline=soon())
