"""The announcements that the mDNS process reports from the LAN."""

from __future__ import annotations

from daemon.cluster.discovery.announcements import announced_name, announcer_of
from mesh.names import MeshId, NodeId

MESH, MEMBER, OTHER = MeshId("m" * 26), NodeId("a" * 26), NodeId("b" * 26)
ADDRESS = "192.168.1.10:6700"
NAME = announced_name(MESH, MEMBER, ADDRESS, b"12345678").encode()

EXAMPLES = (NAME + b" 192.168.1.10:6700", NAME + b" [fd00::1]:6700", b"printer 192.168.1.2:631")
WORDS = (b" ", b":", b"\xff", b"00")


def parse(raw: bytes) -> None:
    name, _, address = raw.decode("ascii", "replace").partition(" ")
    found = announcer_of(name, address, MESH, (OTHER, MEMBER))
    assert found is None or (found, address) == (MEMBER, ADDRESS)
