"""Functions of inet and cidr.

Source: PostgreSQL 15, `network.c`.
"""

from __future__ import annotations

from collections.abc import Callable

from query.errors import SqlError, unsupported
from query.functions.library import Library
from query.types import Value
from query.values.addresses import Address, host_text, pack, show, unpack

LIBRARY = Library()

OTHER_SIZE = "cannot {} inet values of different sizes"


def _from_address(name: str) -> Callable[[Callable[[Address], Value]], None]:
    """Decorator of a function of one address."""

    def register(call: Callable[[Address], Value]) -> None:
        LIBRARY.scalar(name)(lambda value: call(unpack(value)))

    return register


@_from_address("network_host")
def host(address: Address) -> str:
    return host_text(address)


@_from_address("network_show")
def text(address: Address) -> str:
    return show(address)


@_from_address("inet_abbrev")
def abbreviated(address: Address) -> str:
    return host_text(address) if address.masked == address.bits else show(address)


@_from_address("cidr_abbrev")
def abbreviated_network(address: Address) -> str:
    """Without the bytes behind its mask."""
    if address.family == 6:
        raise unsupported("abbrev of an IPv6 network")
    shown = host_text(address).split(".")[: max(1, (address.masked + 7) // 8)]
    return f"{'.'.join(shown)}/{address.masked}"


@_from_address("network_family")
def family(address: Address) -> int:
    return address.family


@_from_address("network_masklen")
def mask_length(address: Address) -> int:
    return address.masked


@_from_address("network_broadcast")
def broadcast(address: Address) -> bytes:
    return pack(Address(address.family, address.number | address.host_mask, address.masked))


@_from_address("network_network")
def network(address: Address) -> bytes:
    return pack(address.network)


LIBRARY.scalar("inet_to_cidr")(lambda value: pack(unpack(value).network))


@_from_address("network_netmask")
def network_mask(address: Address) -> bytes:
    return pack(Address(address.family, (1 << address.bits) - 1 - address.host_mask, address.bits))


@_from_address("network_hostmask")
def host_mask(address: Address) -> bytes:
    return pack(Address(address.family, address.host_mask, address.bits))


@LIBRARY.scalar("inet_set_masklen")
def with_mask_length(value: bytes, length: int) -> bytes:
    address = unpack(value)
    length = address.bits if length == -1 else length
    if not 0 <= length <= address.bits:
        raise SqlError("22023", f"invalid mask length: {length}")
    return pack(Address(address.family, address.number, length))


@LIBRARY.scalar("cidr_set_masklen")
def network_with_mask_length(value: bytes, length: int) -> bytes:
    return pack(unpack(with_mask_length(value, length)).network)


# --- networks within others -----------------------------------------------------------------------------------


def _is_within(first: Address, second: Address, longer: int) -> bool:
    """Whether the first one's network lies in the second's, and its mask is longer by that many bits or more."""
    if first.family != second.family or first.masked < second.masked + longer:
        return False
    return first.number | second.host_mask == second.number | second.host_mask


@LIBRARY.scalar("network_subeq")
def is_within(first: bytes, second: bytes) -> int:
    return int(_is_within(unpack(first), unpack(second), 0))


@LIBRARY.scalar("network_sub")
def is_strictly_within(first: bytes, second: bytes) -> int:
    return int(_is_within(unpack(first), unpack(second), 1))


@LIBRARY.scalar("network_supeq")
def has_within(first: bytes, second: bytes) -> int:
    return is_within(second, first)


@LIBRARY.scalar("network_sup")
def has_strictly_within(first: bytes, second: bytes) -> int:
    return is_strictly_within(second, first)


@LIBRARY.scalar("network_overlap")
def overlap(first: bytes, second: bytes) -> int:
    return is_within(first, second) or is_within(second, first)


@LIBRARY.scalar("inet_same_family")
def same_family(first: bytes, second: bytes) -> int:
    return int(first[0] == second[0])


# --- reckoning ------------------------------------------------------------------------------------------------


@LIBRARY.scalar("inetnot")
def inverted(value: bytes) -> bytes:
    address = unpack(value)
    return pack(Address(address.family, (1 << address.bits) - 1 - address.number, address.masked))


def _pair(first: bytes, second: bytes, verb: str) -> tuple[Address, Address]:
    one, other = unpack(first), unpack(second)
    if one.family != other.family:
        raise SqlError("22023", OTHER_SIZE.format(verb))
    return one, other


@LIBRARY.scalar("inetand")
def common_bits(first: bytes, second: bytes) -> bytes:
    one, other = _pair(first, second, "AND")
    return pack(Address(one.family, one.number & other.number, max(one.masked, other.masked)))


@LIBRARY.scalar("inetor")
def all_bits(first: bytes, second: bytes) -> bytes:
    one, other = _pair(first, second, "OR")
    return pack(Address(one.family, one.number | other.number, max(one.masked, other.masked)))


@LIBRARY.scalar("inetpl")
def plus(value: bytes, steps: int) -> bytes:
    address = unpack(value)
    number = address.number + steps
    if number < 0 or number >> address.bits:
        raise SqlError("22003", "result is out of range")
    return pack(Address(address.family, number, address.masked))


@LIBRARY.scalar("inetmi_int8")
def minus(value: bytes, steps: int) -> bytes:
    return plus(value, steps if steps == -(2**63) else -steps)  # PostgreSQL's negation wraps around


@LIBRARY.scalar("inetmi")
def distance(first: bytes, second: bytes) -> int:
    one, other = _pair(first, second, "subtract")
    steps = (one.number - other.number + 2**127) % 2**128 - 2**127  # in IPv6 the last address is next to the first
    if not -(2**63) <= steps < 2**63:
        raise SqlError("22003", "result is out of range")
    return steps
