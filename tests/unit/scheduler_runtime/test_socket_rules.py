"""What the filter on an app's sockets lets in, packet by packet, by an interpreter of its own; what a shim refuses."""

from __future__ import annotations

import ipaddress
import socket
import struct

import pytest

from scheduler.ports import KEY_OPTION
from scheduler.runtimes.socket_rules import (
    AF_INET,
    AF_INET6,
    AF_NETLINK,
    DEVICE_TYPE,
    LOOPBACK_DEVICE,
    NETWORK_HEADER,
    handshake_filter,
    is_near,
    may_exist,
    node_filter,
    packet_filter,
)

PORT = 20_123
ETHERNET = 1
DATABASE = 6754
LOCAL_PORTS = (3128, 8081)
STREAM, DGRAM = socket.SOCK_STREAM, socket.SOCK_DGRAM
SYN, SYN_ACK, ACK, RST = 0x02, 0x12, 0x10, 0x04

NEAR = (
    "169.254.169.254", "169.254.1.1", "100.100.100.200", "168.63.129.16",
    "fe80::1", "febf::9", "fd00:ec2::254", "fd20:ce::254", "fd00:c1::a9fe:a9fe",
)  # fmt: skip
FAR = ("198.51.100.7", "169.253.9.9", "169.255.0.1", "10.0.0.1", "fd00::2", "fec0::1", "fd00:ec2::255", "2001:db8::1")


def passes(
    kind: int, network: bytes, transport: bytes, device: int, database: int = DATABASE, program: bytes = b""
) -> bool:
    """Run the filter as the kernel does, with jumps forward alone."""
    steps = list(struct.iter_unpack("=HBBI", program or packet_filter(kind, PORT, database, LOCAL_PORTS)))
    register, place = 0, 0
    while True:
        code, yes, no, operand = steps[place]
        place += 1
        match code:
            case 0x06:
                return operand != 0
            case 0x15:
                place += yes if register == operand else no
            case 0x05:
                place += operand
            case 0x54:
                register &= operand
            case _ if operand == DEVICE_TYPE:
                register = device
            case 0x30 | 0x28 | 0x20:
                size = {0x30: 1, 0x28: 2, 0x20: 4}[code]
                where, at = (network, operand - NETWORK_HEADER) if operand >= NETWORK_HEADER else (transport, operand)
                if at + size > len(where):
                    return False
                register = int.from_bytes(where[at : at + size], "big")
            case _:
                raise AssertionError(f"unknown code {code:#x}")


def network_header(source: str) -> bytes:
    address = ipaddress.ip_address(source)
    if address.version == 4:
        return b"\x45" + bytes(11) + address.packed + bytes(4)
    return b"\x60" + bytes(7) + address.packed + bytes(16)


def tcp(source: str, flags: int, *, source_port: int = 443, port: int = 40_000, device: int = ETHERNET) -> bool:
    segment = struct.pack("!HHIIBBHHH", source_port, port, 0, 0, 0x50, flags, 0, 0, 0)
    return passes(STREAM, network_header(source), segment, device)


def udp(source: str, *, source_port: int = 5000, device: int = ETHERNET) -> bool:
    return passes(DGRAM, network_header(source), struct.pack("!HHHH", source_port, 40_000, 8, 0), device)


@pytest.mark.parametrize("source", NEAR)
def test_nothing_answers_from_a_metadata_address(source: str) -> None:
    assert not tcp(source, SYN_ACK)
    assert not udp(source)


@pytest.mark.parametrize("source", FAR)
def test_what_is_far_answers(source: str) -> None:
    assert tcp(source, SYN_ACK)
    assert tcp(source, ACK)
    assert udp(source)


@pytest.mark.parametrize("source", ["127.0.0.1", "192.0.2.2", "::1", *FAR])
def test_nothing_answers_from_this_machine_under_whichever_address_but_a_resolver_and_the_app_itself(
    source: str,
) -> None:
    assert not tcp(source, SYN_ACK, device=LOOPBACK_DEVICE)
    assert not udp(source, device=LOOPBACK_DEVICE)
    assert tcp(source, SYN_ACK, source_port=PORT, device=LOOPBACK_DEVICE)
    assert tcp(source, SYN_ACK, source_port=53, device=LOOPBACK_DEVICE)
    assert udp(source, source_port=53, device=LOOPBACK_DEVICE)


def test_the_database_of_this_machine_answers_and_no_neighbour_at_its_port() -> None:
    assert tcp("127.0.0.1", SYN_ACK, source_port=DATABASE, device=LOOPBACK_DEVICE)
    for source in NEAR:
        assert not tcp(source, SYN_ACK, source_port=DATABASE)
    segment = struct.pack("!HHIIBBHHH", 0, 40_000, 0, 0, 0x50, SYN_ACK, 0, 0, 0)
    assert not passes(STREAM, network_header("127.0.0.1"), segment, LOOPBACK_DEVICE, database=0)


def test_a_reserved_port_takes_connections_from_this_machine_only() -> None:
    program = packet_filter(STREAM, PORT, DATABASE, LOCAL_PORTS, reserved=(41_000, 41_001))

    def accepts(port: int, device: int) -> bool:
        segment = struct.pack("!HHIIBBHHH", 443, port, 0, 0, 0x50, SYN, 0, 0, 0)
        return passes(STREAM, network_header("198.51.100.7"), segment, device, program=program)

    ports = (PORT, 41_000, 41_001, 41_002, DATABASE, *LOCAL_PORTS)
    assert [port for port in ports if accepts(port, LOOPBACK_DEVICE)] == [PORT, 41_000, 41_001]
    assert [port for port in ports if accepts(port, ETHERNET)] == []


@pytest.mark.parametrize("port", LOCAL_PORTS)
def test_a_local_port_is_open_for_tcp_on_this_machine_only(port: int) -> None:
    assert tcp("127.0.0.1", SYN_ACK, source_port=port, device=LOOPBACK_DEVICE)
    assert tcp("198.51.100.7", SYN_ACK, source_port=port)
    assert not tcp("127.0.0.1", SYN_ACK, source_port=port + 1, device=LOOPBACK_DEVICE)
    assert not tcp("127.0.0.1", SYN, port=port, device=LOOPBACK_DEVICE)
    assert not udp("127.0.0.1", source_port=port, device=LOOPBACK_DEVICE)
    for source in NEAR:
        assert not tcp(source, SYN_ACK, source_port=port)


@pytest.mark.parametrize("device", [LOOPBACK_DEVICE, ETHERNET])
def test_visitors_come_to_the_apps_own_port_alone_and_are_heard_there(device: int) -> None:
    assert tcp("127.0.0.1", SYN, port=PORT, device=device) is (device == LOOPBACK_DEVICE)
    assert not tcp("127.0.0.1", SYN, port=PORT + 1, device=device)
    assert tcp("127.0.0.1", ACK, port=PORT, device=device)
    assert tcp("127.0.0.1", RST, port=PORT, device=device)


@pytest.mark.parametrize("port", [PORT, 41_000])
def test_a_port_with_a_key_takes_only_connections_that_have_all_of_it(port: int) -> None:
    key = KEY_OPTION + bytes(range(1, 17))
    program = packet_filter(STREAM, PORT, reserved=(41_000,), key=key)

    def accepts(header: bytes, device: int = LOOPBACK_DEVICE) -> bool:
        segment = struct.pack("!HHIIBBHHH", 443, port, 0, 0, 0x50, SYN, 0, 0, 0)
        return passes(STREAM, header, segment, device, program=program)

    plain = network_header("127.0.0.1")
    keyed = b"\x4a" + plain[1:] + key
    assert accepts(keyed)
    assert not accepts(keyed, ETHERNET)
    assert not accepts(plain + key)
    assert not accepts(network_header("::1")[:20] + key)
    assert not any(accepts(keyed[:at] + b"\0" + keyed[at + 1 :]) for at in range(20, 40))


def test_flags_beside_syn_make_no_difference() -> None:
    """ECN and urgent bits come with the first packets of ordinary connections, and of clever ones."""
    for more in (0x40, 0x80, 0xC0, 0x20, 0x08, 0x01):
        assert not tcp("127.0.0.1", SYN_ACK | more, device=LOOPBACK_DEVICE)
        assert not tcp("127.0.0.1", SYN | more, device=LOOPBACK_DEVICE)
        assert tcp("198.51.100.7", SYN_ACK | more)


def test_a_packet_that_is_cut_short_is_dropped() -> None:
    assert not passes(STREAM, network_header("198.51.100.7"), bytes(4), ETHERNET)


def test_only_plain_sockets_exist() -> None:
    for family in (AF_INET, AF_INET6):
        for kind in (STREAM, DGRAM):
            assert may_exist(family, kind | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK, 0)
        assert not may_exist(family, socket.SOCK_RAW, socket.IPPROTO_ICMP)
        assert not may_exist(family, socket.SOCK_SEQPACKET, socket.IPPROTO_SCTP)
        assert not may_exist(family, STREAM, 262)  # multipath TCP has sockets below its own
    assert may_exist(AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE)
    assert not may_exist(AF_NETLINK, socket.SOCK_RAW, 4)  # of sockets: tells who listens where


@pytest.mark.parametrize(
    ("host", "near"),
    [(host, True) for host in (*NEAR, "127.0.0.1", "127.8.8.8", "0.0.0.0", "::1", "::", "::ffff:127.0.0.1")]
    + [(host, False) for host in (*FAR, "::ffff:198.51.100.7")],
)
def test_a_connection_that_would_wait_in_vain_is_refused_at_once(host: str, near: bool) -> None:
    assert is_near(_socket_address(host, 80)) is near
    assert not is_near(_socket_address(host, 53))


def _socket_address(host: str, port: int) -> bytes:
    address = ipaddress.ip_address(host)
    if address.version == 4:
        return struct.pack("=H", AF_INET) + struct.pack("!H", port) + address.packed + bytes(8)
    return struct.pack("=H", AF_INET6) + struct.pack("!HI", port, 0) + address.packed + bytes(4)


def test_the_filter_for_a_handshake_admits_one_loopback_port_and_no_new_connection() -> None:
    def admitted(source: str = "127.0.0.1", flags: int = SYN_ACK, port: int = 21_000, device: int = LOOPBACK_DEVICE):
        segment = struct.pack("!HHIIBBHHH", port, 40_000, 0, 0, 0x50, flags, 0, 0, 0)
        return passes(STREAM, network_header(source), segment, device, program=handshake_filter(21_000))

    assert all(admitted(flags=flags) for flags in (SYN_ACK, ACK, RST))
    assert not any([admitted(flags=SYN), admitted(port=21_001), admitted(device=ETHERNET)])
    assert not any([admitted("127.0.0.2"), admitted("::1")])


@pytest.mark.parametrize("kind", [STREAM, DGRAM])
def test_only_the_listed_ports_of_other_nodes_cannot_answer(kind: int) -> None:
    listed = {"10.0.0.1": {80, 443}, "10.0.0.2": {80, 443}, "fd00::2": {80, 443}, "10.0.0.3": {8080}}
    nodes = {ipaddress.ip_address(host).packed: frozenset(ports) for host, ports in listed.items()}
    program = node_filter(kind, nodes) + packet_filter(kind, 80)
    for host in (*listed, "10.0.0.4", "fd00::3", "fd01::2", "::a00:1:0:0"):
        for port in (80, 443, 8080, 22):
            answer = struct.pack("!HH9xB", port, 40_000, SYN_ACK)
            is_heard = passes(kind, network_header(host), answer, ETHERNET, program=program)
            assert is_heard == (port not in listed.get(host, ())), (host, port)


def test_the_filter_for_a_large_mesh_stays_within_the_kernels_limit() -> None:
    nodes = {bytes((10, 0, 0, number)): frozenset((80, 1000 + number % 3)) for number in range(250)}
    program = node_filter(STREAM, nodes) + packet_filter(STREAM, PORT)
    assert len(program) // 8 < 700
    answer = struct.pack("!HH9xB", 80, 40_000, SYN_ACK)
    assert not passes(STREAM, network_header("10.0.0.0"), answer, ETHERNET, program=program)
    assert passes(STREAM, network_header("10.0.1.0"), answer, ETHERNET, program=program)
