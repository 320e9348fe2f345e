"""The socket types that an app may create, and the BPF filter for their incoming packets. No I/O.

Outgoing packets are not filtered. Instead, the filter drops replies from forbidden sources, and a TCP connection whose
SYN-ACK is dropped is never established. The app cannot remove the filter: it is locked (SO_LOCK_FILTER), and
seccomp denies the socket options that change it. The TCP sockets of an app on a trusted node have only the latter
protection, because the shim gives them `handshake_filter` while it connects them to a service or a port of the node.

A packet is *near* if it arrived on a loopback device (so from any address of this machine), or from a link-local or
cloud metadata address such as 169.254.169.254. This needs no list of local addresses, which could become stale.

    TCP   SYN        accepted only from loopback, for the app's own port and those that `shim_binds.py` has reserved
                     for it, and only with their key if they have one (see `scheduler.ports`)
          SYN-ACK    dropped if near, unless it is from the app's own port, DNS (53), the node's SQL database,
                     or a local port that the run was given (the S3 port, or a build's proxy or package index)
          others     accepted
    UDP              dropped if near, unless it is from DNS (53), or from a UDP port that is open to apps here
    ICMP echo        dropped if near, unless it is from this machine

Before these rules come those of `node_filter`, for the ports of other nodes. Outgoing datagrams are checked elsewhere:
a container's by `frame_filter`, and a process app's by the shim, unless it uses `sendmsg()`.

Imported by the shim: small modules only.

Source: `linux/filter.h`, `net/core/filter.c` (the ancillary loads), socket(7) on SO_ATTACH_FILTER.
"""

from __future__ import annotations

AF_UNSPEC, AF_UNIX, AF_INET, AF_INET6, AF_NETLINK = 0, 1, 2, 10, 16
SOCK_STREAM, SOCK_DGRAM, SOCK_RAW = 1, 2, 3
SOCK_KIND, SOCK_NONBLOCK, SOCK_CLOEXEC = 0xF, 0o4000, 0o2000000

PING = ((AF_INET, 1), (AF_INET6, 58))
"""The families and protocols of ICMP datagram sockets, which can send only echo requests."""

KINDS = frozenset(
    {
        (AF_INET, SOCK_STREAM, 0), (AF_INET, SOCK_STREAM, 6), (AF_INET, SOCK_DGRAM, 0), (AF_INET, SOCK_DGRAM, 17),
        (AF_INET6, SOCK_STREAM, 0), (AF_INET6, SOCK_STREAM, 6), (AF_INET6, SOCK_DGRAM, 0), (AF_INET6, SOCK_DGRAM, 17),
        (AF_NETLINK, SOCK_RAW, 0), (AF_NETLINK, SOCK_DGRAM, 0),
        *((family, SOCK_DGRAM, protocol) for family, protocol in PING),
    }
)  # fmt: skip
"""Family, type, protocol. Of netlink only routing, which tells programs what interfaces there are. A protocol that is
a stack of its own (SCTP, MPTCP, SMC) has ways to connect that the filter does not see."""

RESOLVER = 53

SERVICE_NETWORK = bytes((198, 19, 255))
"""The Nth name in an app's `uses` has the address 198.19.255.N, from a range that RFC 2544 reserves for benchmarks."""

SERVICE_RANGES = ((0xFFFFFF00, 0xC613FF00), (0xFFFFF800, 0xC613F000))
"""The mask and the network of those addresses, and of those that the members of networks get."""

NETWORKS_FILE = "networks.json"
"""The host names of the members of networks, which the daemon keeps beside its socket for shims."""

UDP_PORTS_FILE = "udp-ports"
"""Likewise, the numbers of the published UDP ports that this node has opened to everyone, and of `local_ports`."""

NODES_FILE = "node-ports"
"""Likewise, the ports of other nodes that apps must not reach directly. Each line is a `NodeEntry`."""

NodeEntry = tuple[str, bytes, int, frozenset[int]]
"""A node's id, one of its addresses in packed form, a socket type, and the ports."""

PortsByHost = dict[bytes, frozenset[int]]

NODE_STEPS_MAX = 600
"""The part of a filter that is for other nodes. Older kernels give a socket's filters 20 KiB in all."""

SLIRP_HOSTS = (bytes((10, 0, 2, 2)), bytes((10, 0, 2, 3)), b"\xff" * 4)
"""The addresses that slirp4netns translates to loopback or to the machine's name server."""

EPHEMERAL_PORT_FIRST = 32_768
DEBUGGER_PORTS = frozenset((2345, 5005, 5678, 5858, 6499, 6899, 9222, *range(9229, 9240)))
"""The default ports of debuggers, such as those of Node.js and its workers, Bun, Chrome, Python, Go and Java."""

WRONG_PORT = "the app tried to listen on port "
"""Starts the log note about a `bind` that the sandbox refuses; the port follows."""

LOAD_BYTE, LOAD_HALF, LOAD_WORD, AND, EQUAL, GIVE = 0x30, 0x28, 0x20, 0x54, 0x15, 0x06
NETWORK_HEADER, DEVICE_TYPE = 0xFFF00000, 0xFFFFF000 + 28
JUMP, ANY_BIT, LOAD_HEADER_LENGTH, LOAD_HALF_AFTER_HEADER = 0x05, 0x45, 0xB1, 0x48
SO_ATTACH_FILTER, FRAME_HEADER, IPV4_FRAME, UDP_PROTOCOL, FRAGMENT_OFFSET = 26, 14, 0x0800, 17, 0x1FFF
LOOPBACK_DEVICE, IPV4_HEADER = 772, 20
SYN, SYN_ACK = 0x02, 0x12
LINK_LOCAL_V4, LINK_LOCAL_V6, LINK_LOCAL_V6_MASK = 0xA9FE, 0xFE80, 0xFFC0
METADATA_V4 = (bytes((100, 100, 100, 200)), bytes((168, 63, 129, 16)))
METADATA_V6 = tuple(
    bytes.fromhex(first + "0" * (32 - len(first) - len(last)) + last)
    for first, last in (("fd000ec2", "0254"), ("fd2000ce", "0254"), ("fd0000c1", "a9fea9fe"))
)
"""Metadata addresses that are not link-local: Alibaba's, Azure's (whose resolver is there, too); and by IPv6 Amazon's,
Google's, Oracle's."""

Step = tuple[int, int | str, int | str, int]


def may_exist(family: int, kind: int, protocol: int) -> bool:
    """Whether an app may have such a socket at all; unix sockets are not asked about."""
    return (family, kind & SOCK_KIND, protocol) in KINDS


def packet_filter(
    kind: int,
    port: int,
    database: int = 0,
    local_ports: tuple[int, ...] = (),
    reserved: tuple[int, ...] = (),
    key: bytes = b"",
) -> bytes:
    """The filter for a socket of this type, as the kernel takes it (sock_filter[]).

    Args:
        port: The app's own.
        database: The port of the SQL database here, which asks for a password; 0: there is none.
        local_ports: Further TCP ports of this machine that the app may connect to.
        reserved: Further TCP ports at which it may accept connections from this machine.
        key: The IPv4 options that those connections must have.
    """
    reachable = sorted({database, *local_ports} - {0})
    steps = _stream(port, reachable, reserved, key) if kind & SOCK_KIND == SOCK_STREAM else _datagram()
    return _program([*steps, *_from_near(), "accept", (GIVE, 0, 0, 0xFFFFFFFF)])


def datagram_filter(open_ports: tuple[int, ...]) -> bytes:
    """Return the filter for a UDP socket that also accepts replies from these ports of this machine."""
    checks: list[Step] = [(LOAD_HALF, 0, 0, 0)]
    for port in open_ports:  # a conditional jump could not pass so many steps
        checks += [(EQUAL, 0, 1, port), (GIVE, 0, 0, 0xFFFFFFFF)]
    from_here = [(LOAD_HALF, 0, 0, DEVICE_TYPE), (EQUAL, 1, 0, LOOPBACK_DEVICE), (JUMP, 0, 0, len(checks))]
    return _program([*from_here, *checks]) + packet_filter(SOCK_DGRAM, 0)


def node_filter(kind: int, nodes: PortsByHost) -> bytes:
    """Return steps to put before a socket's filter, which drop SYN-ACKs or datagrams from these ports."""
    steps = _node_steps(nodes, 12, 8, NETWORK_HEADER, (LOAD_HALF, 0, 0, 0), 0)
    if kind == SOCK_STREAM and steps:
        steps[:0] = [(LOAD_BYTE, 0, 0, 13), (AND, 0, 0, SYN_ACK), (EQUAL, 1, 0, SYN_ACK), (JUMP, 0, 0, len(steps))]
    return _program([*steps])


def frame_filter(own: list[bytes], open_ports: tuple[int, ...], nodes: PortsByHost, is_opposite: bool = False) -> bytes:
    """Return the filter for the Ethernet frames that a container sends, which drops datagrams to closed ports.

    Args:
        own: This machine's IPv4 addresses, at which only DNS and `open_ports` are open.
        is_opposite: Accept exactly the frames that would be dropped.
    """
    accept, drop = (0, 0xFFFFFFFF) if is_opposite else (0xFFFFFFFF, 0)
    port, host = (LOAD_HALF_AFTER_HEADER, 0, 0, FRAME_HEADER + 2), (LOAD_WORD, 0, 0, FRAME_HEADER + 16)
    local = [port, *_give_if([*open_ports], accept), (GIVE, 0, 0, drop)]
    hosts = [int.from_bytes(each, "big") for each in (*SLIRP_HOSTS, *own)]
    tests: list[Step] = [host]
    for place, each in enumerate(hosts):  # a conditional jump could not pass so many steps
        tests += [(EQUAL, 0, 1, each), (JUMP, 0, 0, 2 * (len(hosts) - place - 1) + 3)]
    tests += [(LOAD_BYTE, 0, 0, FRAME_HEADER + 16), (EQUAL, 1, 0, 127), (EQUAL, 0, "remote", 0)]
    return _program([
        (LOAD_HALF, 0, 0, 12), (EQUAL, 0, "other", IPV4_FRAME),
        (LOAD_BYTE, 0, 0, FRAME_HEADER + 9), (EQUAL, 0, "other", UDP_PROTOCOL),
        (LOAD_HALF, 0, 0, FRAME_HEADER + 6), (ANY_BIT, "other", 0, FRAGMENT_OFFSET),  # useless without the first one
        *(step for mask, net in SERVICE_RANGES for step in (host, (AND, 0, 0, mask), *_give_if([net], drop))),
        (LOAD_HEADER_LENGTH, 0, 0, FRAME_HEADER), port, (EQUAL, 0, 1, RESOLVER),
        "other", (GIVE, 0, 0, accept),
        *tests, (JUMP, 0, 0, 1), "remote", (JUMP, 0, 0, len(local)), *local,
        (LOAD_HALF, 0, 0, FRAME_HEADER + 16), *_give_if([LINK_LOCAL_V4], drop),
        host, *_give_if([int.from_bytes(each, "big") for each in METADATA_V4], drop),
        *_node_steps(nodes, 16, 24, FRAME_HEADER, port, drop), (GIVE, 0, 0, accept),
    ])  # fmt: skip


def _give_if(values: list[int], result: int) -> list[Step]:
    return [step for value in values for step in ((EQUAL, 0, 1, value), (GIVE, 0, 0, result))]


def _node_steps(nodes: PortsByHost, v4_at: int, v6_at: int, header: int, port: Step, result: int) -> list[Step]:
    """Give the result for these addresses and ports, as far as `NODE_STEPS_MAX` allows, and else fall through.

    Addresses with the same ports, as those of most nodes are, share the steps for them.
    """
    groups: dict[frozenset[int], list[bytes]] = {}
    for host in sorted(nodes, key=len):
        groups.setdefault(nodes[host], []).append(host)
    found: list[Step] = []
    for ports, hosts in groups.items():
        ending = [port, *_give_if(sorted(ports), result)]
        steps = [(JUMP, 0, 0, len(ending)), *ending]
        for host in hosts:
            version, start = (0x40, v4_at) if len(host) == 4 else (0x60, v6_at)
            test: list[Step] = [(LOAD_BYTE, 0, 0, header), (AND, 0, 0, 0xF0), (EQUAL, 0, len(host) // 2 + 1, version)]
            for at in range(0, len(host), 4):
                word = int.from_bytes(host[at : at + 4], "big")
                test += [(LOAD_WORD, 0, 0, header + start + at), (EQUAL, 0, (len(host) - at) // 2 - 1, word)]
            if len(found) + len(steps) + len(test) < NODE_STEPS_MAX:
                steps[:0] = [*test, (JUMP, 0, 0, len(steps) - len(ending))]
        found += steps if len(steps) > len(ending) + 1 else []
    return found


def show_nodes(entries: list[NodeEntry]) -> bytes:
    """Return the content of `NODES_FILE`."""
    rows = ((node, host.hex(), kind, *sorted(ports)) for node, host, kind, ports in entries)
    return "".join(f"{' '.join(map(str, row))}\n" for row in rows).encode()


def parse_nodes(content: bytes) -> list[NodeEntry]:
    """Read `NODES_FILE`. One that a power cut has damaged counts as empty until the daemon replaces it."""
    try:
        rows = [line.split() for line in content.decode().splitlines()]
        return [(node, bytes.fromhex(host), int(kind), frozenset(map(int, ports))) for node, host, kind, *ports in rows]
    except ValueError:
        return []


def ping_filter() -> bytes:
    """Return the filter for an ICMP datagram socket."""
    from_here: list[Step | str] = [(LOAD_HALF, 0, 0, DEVICE_TYPE), (EQUAL, "accept", 0, LOOPBACK_DEVICE)]
    return _program([*from_here, *_from_near(), "accept", (GIVE, 0, 0, 0xFFFFFFFF)])


def handshake_filter(port: int, *, any_address: bool = False) -> bytes:
    """Return a TCP filter that accepts only replies from this port of 127.0.0.1, or of any address of this machine.

    It drops every SYN, so that no accepted socket can inherit it.
    """
    source: list[Step] = [
        (LOAD_BYTE, 0, 0, NETWORK_HEADER), (AND, 0, 0, 0xF0), (EQUAL, 0, "drop", 0x40),
        (LOAD_WORD, 0, 0, NETWORK_HEADER + 12), (EQUAL, 0, "drop", 0x7F000001),
    ]  # fmt: skip
    return _program([
        (LOAD_HALF, 0, 0, DEVICE_TYPE), (EQUAL, 0, "drop", LOOPBACK_DEVICE),
        *([] if any_address else source),
        (LOAD_HALF, 0, 0, 0), (EQUAL, 0, "drop", port),
        (LOAD_BYTE, 0, 0, 13), (AND, 0, 0, SYN_ACK), (EQUAL, "drop", 0, SYN),
        (GIVE, 0, 0, 0xFFFFFFFF), "drop", (GIVE, 0, 0, 0),
    ])  # fmt: skip


def _program(lines: list[Step | str]) -> bytes:
    return b"".join(
        code.to_bytes(2, "little") + bytes((yes, no)) + operand.to_bytes(4, "little")
        for code, yes, no, operand in assemble(lines)
    )


def service_address(number: int) -> str:
    """Return the address of the name at this place in `uses`, counted from 1."""
    return ".".join(map(str, (*SERVICE_NETWORK, number)))


def service_number(address: bytes) -> int | None:
    """Return N if this sockaddr is 198.19.255.N, also as an IPv4-mapped IPv6 address."""
    family = int.from_bytes(address[:2], "little")
    is_mapped = family == AF_INET6 and address[8:20] == bytes(10) + b"\xff\xff"
    host = address[4:8] if family == AF_INET else address[20:24] if is_mapped else b""
    return host[3] if len(host) == 4 and host[:3] == SERVICE_NETWORK else None


def is_near(address: bytes) -> bool:
    """Whether this sockaddr is one that the filter will never let answer: then a connect may fail at once.

    A courtesy alone: without it, a program that asks for `localhost` would wait for minutes. This machine's own
    outside addresses are not known here; see `shim_refusals.is_ours`.
    """
    family = int.from_bytes(address[:2], "little")
    if int.from_bytes(address[2:4], "big") == RESOLVER:
        return False
    if family == AF_INET:
        host = address[4:8]
    elif family == AF_INET6:
        host = address[8:24]
        if host[:12] == bytes(10) + b"\xff\xff":
            host = host[12:]
        elif host[:12] == bytes(12) and host[12:] in (bytes(4), bytes(3) + b"\x01"):
            return True
        else:
            prefix = int.from_bytes(host[:2], "big")
            return prefix & LINK_LOCAL_V6_MASK == LINK_LOCAL_V6 or host in METADATA_V6
    else:
        return False
    return host[:1] in (b"\x7f", b"\x00") or int.from_bytes(host[:2], "big") == LINK_LOCAL_V4 or host in METADATA_V4


def is_loopback(address: bytes) -> bool:
    """Return whether this sockaddr has a loopback address or the unspecified one."""
    host = host_of(address) if address else ""
    return host.startswith("127.") or host in ("0.0.0.0", "0:0:0:0:0:0:0:0", "0:0:0:0:0:0:0:1")  # noqa: S104


def loopback_address(family: int, port: int) -> bytes:
    """Return the sockaddr of a port of 127.0.0.1, in this family."""
    head, host = family.to_bytes(2, "little") + port.to_bytes(2, "big"), bytes((127, 0, 0, 1))
    return head + host + bytes(8) if family == AF_INET else head + bytes(14) + b"\xff\xff" + host + bytes(4)


def packed_host(address: bytes) -> bytes:
    """Return the host in an internet sockaddr. An IPv4-mapped IPv6 address becomes an IPv4 one."""
    if int.from_bytes(address[:2], "little") == AF_INET:
        return address[4:8]
    return address[8:24].removeprefix(bytes(10) + b"\xff\xff")


def host_of(address: bytes) -> str:
    """Return the same as text."""
    if len(host := packed_host(address)) == 4:
        return ".".join(map(str, host))
    return ":".join(f"{int.from_bytes(host[at : at + 2], 'big'):x}" for at in range(0, 16, 2))


def port_of(address: bytes) -> int:
    """The port in an internet sockaddr."""
    return int.from_bytes(address[2:4], "big")


def assemble(lines: list[Step | str]) -> list[tuple[int, int, int, int]]:
    """BPF steps with their jumps as numbers; a line that is a word names the step after it."""
    labels: dict[str, int] = {}
    steps: list[Step] = []
    for line in lines:
        if isinstance(line, str):
            labels[line] = len(steps)
        else:
            steps.append(line)

    def distance(place: int, target: int | str) -> int:
        return target if isinstance(target, int) else labels[target] - place - 1

    return [
        (code, distance(place, yes), distance(place, no), operand)
        for place, (code, yes, no, operand) in enumerate(steps)
    ]


def _stream(port: int, local_ports: list[int], reserved: tuple[int, ...], key: bytes) -> list[Step | str]:
    has_key: list[Step] = []
    if key:
        has_key = [(LOAD_BYTE, 0, 0, NETWORK_HEADER), (EQUAL, 0, "drop", 0x40 | (IPV4_HEADER + len(key)) // 4)]
    for at in range(0, len(key), 4):
        word = int.from_bytes(key[at : at + 4], "big")
        has_key += [(LOAD_WORD, 0, 0, NETWORK_HEADER + IPV4_HEADER + at), (EQUAL, 0, "drop", word)]
    # A local port is open on this machine only: elsewhere the same port may be a metadata service.
    return [
        (LOAD_BYTE, 0, 0, 13), (AND, 0, 0, SYN_ACK),
        (EQUAL, "asked for", 0, SYN), (EQUAL, 0, "accept", SYN_ACK),
        (LOAD_HALF, 0, 0, 0), (EQUAL, "accept", 0, port),
        *[(EQUAL, "local port", 0, local) for local in local_ports if local != RESOLVER],
        (EQUAL, "accept", "where from", RESOLVER),
        "local port", (LOAD_HALF, 0, 0, DEVICE_TYPE), (EQUAL, "accept", "where from", LOOPBACK_DEVICE),
        "asked for", (LOAD_HALF, 0, 0, 2), *[(EQUAL, "own port", 0, each) for each in reserved],
        (EQUAL, 0, "drop", port),
        "own port", *has_key, (LOAD_HALF, 0, 0, DEVICE_TYPE), (EQUAL, "accept", "drop", LOOPBACK_DEVICE),
    ]  # fmt: skip


def _datagram() -> list[Step | str]:
    return [(LOAD_HALF, 0, 0, 0), (EQUAL, "accept", "where from", RESOLVER)]


def _from_near() -> list[Step | str]:
    """Drops what came from near, and falls through to what follows with the rest."""
    lines: list[Step | str] = [
        "where from", (LOAD_HALF, 0, 0, DEVICE_TYPE), (EQUAL, "drop", 0, LOOPBACK_DEVICE),
        (LOAD_BYTE, 0, 0, NETWORK_HEADER), (AND, 0, 0, 0xF0), (EQUAL, 0, "v6", 0x40),
        (LOAD_HALF, 0, 0, NETWORK_HEADER + 12), (EQUAL, "drop", 0, LINK_LOCAL_V4),
        (LOAD_WORD, 0, 0, NETWORK_HEADER + 12),
        *[(EQUAL, "drop", 0, int.from_bytes(address, "big")) for address in METADATA_V4],
        (EQUAL, "accept", "accept", 0),
        "v6", (LOAD_HALF, 0, 0, NETWORK_HEADER + 8), (AND, 0, 0, LINK_LOCAL_V6_MASK), (EQUAL, "drop", 0, LINK_LOCAL_V6),
    ]  # fmt: skip
    for address in METADATA_V6:
        other = f"not {address.hex()}"
        for at in range(0, 16, 4):
            word = int.from_bytes(address[at : at + 4], "big")
            lines += [(LOAD_WORD, 0, 0, NETWORK_HEADER + 8 + at), (EQUAL, "drop" if at == 12 else 0, other, word)]
        lines.append(other)
    return [*lines, (EQUAL, "accept", "accept", 0), "drop", (GIVE, 0, 0, 0)]
