"""Text and binary formats of inet and cidr.

Values are stored as bytes that sort in PostgreSQL's order: the family (4 or 6), the address with its host bits zeroed,
the prefix length, and the full address.

Source: PostgreSQL 15, `network.c` (`network_cmp_internal`, `network_recv`), `inet_net_pton.c`, `inet_net_ntop.c`.
"""

from __future__ import annotations

import re
from ipaddress import AddressValueError, IPv6Address

from mesh.dataclass import dataclass
from query import types
from query.errors import SqlError
from query.types import Value
from query.values.codecs import Codec

BITS = {4: 32, 6: 128}

WIRE_FAMILIES = {4: 2, 6: 3}
"""AF_INET, and the number behind it: the same on all systems."""

_FOUR = re.compile(r"\d{1,3}(\.\d{1,3}){0,3}", re.ASCII)


@dataclass(frozen=True, slots=True)
class Address:
    """An inet or cidr value.

    Args:
        masked: The length of the network prefix, in bits.
    """

    family: int
    number: int
    masked: int

    @property
    def bits(self) -> int:
        return BITS[self.family]

    @property
    def host_mask(self) -> int:
        """1 for all bits that are not the network's."""
        return (1 << (self.bits - self.masked)) - 1

    @property
    def network(self) -> Address:
        return Address(self.family, self.number & ~self.host_mask, self.masked)


def pack(address: Address) -> bytes:
    """The stored form."""
    size = address.bits // 8
    network = address.network.number.to_bytes(size, "big")
    return bytes((address.family,)) + network + bytes((address.masked,)) + address.number.to_bytes(size, "big")


def unpack(value: Value) -> Address:
    """The contrary."""
    assert isinstance(value, bytes), "that is how they are stored"
    size = BITS[value[0]] // 8
    return Address(value[0], int.from_bytes(value[2 + size :], "big"), value[1 + size])


def read(text: str, name: str) -> Address:
    """The address that is written there, for the type of this name."""
    host, has_mask, written = text.partition("/")
    family = 6 if ":" in host else 4
    number, parts = _six(host) if family == 6 else _four(host)
    if number is None:
        raise _not_read(text, name)
    if not has_mask:
        masked = _class_length(number, parts) if name == "cidr" and family == 4 and parts < 4 else BITS[family]
    else:
        masked = int(written) if written.isascii() and written.isdigit() else BITS[family] + 1
    is_short = name == "inet" and parts < (masked // 8 if has_mask else 4)
    if is_short or masked > BITS[family]:
        raise _not_read(text, name)
    address = Address(family, number, masked)
    if name == "cidr" and address.network != address:
        detail = "Value has bits set to right of mask."
        raise SqlError("22P02", f'invalid cidr value: "{text}"', detail=detail)
    return address


def _not_read(text: str, name: str) -> SqlError:
    return SqlError("22P02", f'invalid input syntax for type {name}: "{text}"')


def _class_length(number: int, parts: int) -> int:
    """The length of a network that is told by its first parts alone: that of its class, or of those parts."""
    first = number >> 24
    if first == 224 and parts == 1:
        return 4
    of_class = next(length for begin, length in ((240, 32), (224, 8), (192, 24), (128, 16), (0, 8)) if first >= begin)
    return max(of_class, parts * 8)


def _four(text: str) -> tuple[int | None, int]:
    """The number, and how many of its four parts are written; the others are 0."""
    parts = [int(part) for part in text.split(".")] if _FOUR.fullmatch(text) else [256]
    if max(parts) > 255:
        return None, 4
    return int.from_bytes(bytes(parts).ljust(4, b"\0"), "big"), len(parts)


def _six(text: str) -> tuple[int | None, int]:
    """As `_four`; all of its sixteen bytes are written in any case."""
    try:
        return None if "%" in text else int(IPv6Address(text)), 16
    except AddressValueError:
        return None, 16


def host_text(address: Address) -> str:
    """Without the mask."""
    last = ".".join(map(str, (address.number & 0xFFFFFFFF).to_bytes(4, "big")))
    if address.family == 4:
        return last
    above = address.number >> 32
    if above == 0xFFFF:
        return f"::ffff:{last}"
    if not above and address.number >> 16:
        return f"::{last}"
    return IPv6Address(address.number).compressed


def show(address: Address) -> str:
    """With the mask in any case."""
    return f"{host_text(address)}/{address.masked}"


def _codec(name: str) -> Codec:
    is_cidr = name == "cidr"

    def write(value: Value, *_: object) -> str:
        address = unpack(value)
        return show(address) if is_cidr or address.masked < address.bits else host_text(address)

    def read_binary(payload: bytes, _typmod: int) -> bytes:
        family = {2: 4, 3: 6}.get(payload[0]) if len(payload) in (8, 20) else None
        if family is None or payload[1] > BITS[family] or not payload[3] * 8 == BITS[family] == len(payload[4:]) * 8:
            raise SqlError("22P03", f'invalid address in external "{name}" value')
        address = Address(family, int.from_bytes(payload[4:], "big"), payload[1])
        if is_cidr and address.network != address:
            raise SqlError("22P03", 'invalid external "cidr" value', detail="Value has bits set to right of mask.")
        return pack(address)

    def write_binary(value: Value, _typmod: int) -> bytes:
        address = unpack(value)
        size = address.bits // 8
        head = bytes((WIRE_FAMILIES[address.family], address.masked, is_cidr, size))
        return head + address.number.to_bytes(size, "big")

    return Codec(lambda text, *_: pack(read(text, name)), write, read_binary, write_binary)


CODECS = {types.INET: _codec("inet"), types.CIDR: _codec("cidr")}
