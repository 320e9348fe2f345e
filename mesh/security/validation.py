"""Validation of node names, labels and addresses, whether they come from settings, a join request or gossip.

Names end up in terminals, host names, paths and scripts, and every member dials the addresses. Their syntax is
therefore defined only here. The functions are pure, and their errors describe the valid form.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable

from mesh.errors import UsageError

NAME_CHARS_MAX = 40
NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,38}[a-z0-9])?")
"""A node name: a DNS label (RFC 1035), short enough to leave room for a numeric suffix that makes it unique."""

NODE_ID = re.compile(r"[a-z2-7]{26}")
"""The syntax of a node id. Node names must not match it, because they could be mistaken for ids."""

LABEL_KEY = re.compile(r"[A-Za-z0-9._/-]{1,63}")
TEXT_CHARS_MAX = 63
LABELS_MAX = 64
ADDRESSES_MAX = 8
HOST_CHARS_MAX = 253
_HOST_PART = re.compile(r"(?!-)[A-Za-z0-9_-]{1,63}(?<!-)")


def check_name(name: str) -> str:
    """Return the name if it is a valid node name, or raise UsageError."""
    if not NAME.fullmatch(name):
        raise UsageError(
            f"invalid node name {name[:80]!r}",
            why=f"use 1 to {NAME_CHARS_MAX} lowercase letters, digits and hyphens, with no hyphen at either end",
            hint="set --name",
        )
    if NODE_ID.fullmatch(name):
        raise UsageError(f"invalid node name {name!r}", why="it looks like a node id", hint="set --name")
    return name


def check_text(what: str, text: str) -> str:
    """Return the text if it is short and printable, or raise UsageError."""
    if len(text) > TEXT_CHARS_MAX or not text.isprintable():
        raise UsageError(f"the {what} must be at most {TEXT_CHARS_MAX} printable characters", hint=f"set --{what}")
    return text


def check_labels(labels: Iterable[tuple[str, str]]) -> None:
    """Raise UsageError unless these are valid node labels."""
    pairs = list(labels)
    if len(pairs) > LABELS_MAX:
        raise UsageError(f"a node can have at most {LABELS_MAX} labels", why=f"got {len(pairs)}")
    if len({key for key, _ in pairs}) < len(pairs):
        raise UsageError("the same label key is given twice")
    for key, value in pairs:
        if not LABEL_KEY.fullmatch(key) or len(value) > TEXT_CHARS_MAX or not value.isprintable():
            raise UsageError(
                f"invalid label {key[:80]!r}={value[:80]!r}",
                why=f"keys use 1 to 63 of A-Z a-z 0-9 . _ / -, values up to {TEXT_CHARS_MAX} printable characters",
            )


def labels_of(texts: Iterable[str]) -> dict[str, str]:
    """Parse and validate labels written as KEY=VALUE."""
    pairs: dict[str, str] = {}
    for text in texts:
        key, separator, value = text.partition("=")
        if not separator:
            raise UsageError(f"invalid label {text[:80]!r}: expected KEY=VALUE")
        pairs[key] = value
    check_labels(pairs.items())
    return pairs


def check_address(address: str) -> str:
    """Return the address if it is a valid HOST:PORT, with an IPv6 host in brackets, or raise UsageError."""
    host, separator, port = address.rpartition(":")
    if not separator or not (port.isascii() and port.isdigit() and len(port) < 6) or not 0 < int(port) < 65536:
        raise UsageError(
            f"invalid address {address[:80]!r}", why="the port must be between 1 and 65535", hint="use HOST:PORT"
        )
    if not is_host(host):
        raise UsageError(
            f"invalid address {address[:80]!r}", why="the host is not a valid name or IP address", hint="use HOST:PORT"
        )
    return address


def is_host(host: str) -> bool:
    """Return whether this is a valid DNS name, IPv4 address or bracketed IPv6 address."""
    bare = host[1:-1] if host.startswith("[") and host.endswith("]") else host
    try:
        version = ipaddress.ip_address(bare).version
    except ValueError:
        parts = host.removesuffix(".").split(".")
        return len(host) <= HOST_CHARS_MAX and all(_HOST_PART.fullmatch(part) for part in parts)
    return len(host) <= HOST_CHARS_MAX and host.isprintable() and (version == 4) is (bare == host)
