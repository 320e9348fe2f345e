"""Validation of session descriptions (RFC 8866), before aiortc reads one and before one is sent to a peer."""

from __future__ import annotations

import re
from ipaddress import ip_address

from mesh.errors import ProtocolError

CANDIDATES_MAX = 24

_CANDIDATE = re.compile(r"a=candidate:\S+ 1 udp [0-9]{1,10} (\S+) ([0-9]{1,5}) typ (host|srflx)( .*)?")


def sanitize(sdp: str) -> str:
    """Validate a WebRTC session description (SDP), and return it without unsafe or unusable ICE candidates.

    Only UDP candidates with unicast IP addresses are kept, at most `CANDIDATES_MAX`. Host names are dropped because the
    ICE library, aioice, would look up a `.local` name by multicast DNS.

    Raises:
        ProtocolError: It does not describe exactly one data channel transport.
    """
    lines = sdp.removesuffix("\r\n").split("\r\n")
    if not all(line.isascii() and line.isprintable() for line in lines):
        raise ProtocolError("invalid WebRTC session description", why="it is not printable ASCII")
    media = [line for line in lines if line.startswith("m=")]
    if len(media) != 1 or not media[0].startswith("m=application "):
        raise ProtocolError("invalid WebRTC session description", why="it must describe one data channel and no media")
    usable = [found for line in lines if (found := _CANDIDATE.fullmatch(line)) and _is_usable(found[1], found[2])]
    # A machine with many interfaces needs both kinds, so each gets half of the limit.
    hosts = [found[0] for found in usable if found[3] == "host"][: CANDIDATES_MAX // 2]
    reflexive = [found[0] for found in usable if found[3] == "srflx"][: CANDIDATES_MAX // 2]
    others = [line for line in lines if not line.startswith(("a=candidate", "a=end-of-candidates"))]
    return "\r\n".join([*others, *hosts, *reflexive, "a=end-of-candidates", ""])


def is_unicast(host: str) -> bool:
    """Return whether this is an IP address that can name another machine: not loopback, link-local or multicast."""
    try:
        address = ip_address(host)
    except ValueError:
        return False
    special = address.is_loopback or address.is_link_local or address.is_multicast or address.is_unspecified
    return not special and not address.is_reserved  # reserved includes broadcast and IPv4-mapped addresses


def _is_usable(host: str, port: str) -> bool:
    return is_unicast(host) and 0 < int(port) < 65536
