"""How frozen dataclasses are written on a wire or a disk: msgpack with a kind and a version.

A message is `[kind, version, [field, …]]`; its fields are positional, typed by the dataclass and checked on the way
in, so that nothing of a wrong type or size ever reaches a machine. A field added later has a default and raises the
version: a newer program reads the older form by `upgrades`, an older program that meets a newer version says
`UpgradeNeeded` and never guesses. Nested dataclasses that are not messages are written as their fields alone.

Encoding is canonical (mappings and sets are sorted), so equal values give equal bytes: signatures and digests
may be taken over them.

Source: chained versions as in Garage's `util/migrate.rs`; limits: see `Limits`.
"""

from __future__ import annotations

import itertools
import struct
from collections.abc import Callable, Mapping
from typing import Any, NoReturn, TypeVar

import msgpack

from mesh.codegen import Convert, Kind, Upgrade, maker, taker
from mesh.dataclass import dataclass
from mesh.errors import ProtocolError, UpgradeNeeded

T = TypeVar("T")
SMALL_BYTES = 512
"""A packer begins with so much room, which Python's own allocator has at hand; by default it asks for 256 KiB."""

DECODER = "limit.decoder"

DEPTH_MAX = 32
"""Lists within lists. No type of a message goes deeper, as a test sees to, and nothing is made that its type does not
allow: so nobody has to count while a message is read."""

_LARGE_BYTES = 64 * 1024
_LARGE_HEAD = struct.Struct(">BI")
"""What msgpack writes before so many bytes: "bin 32" and how many."""


@dataclass(frozen=True, slots=True)
class Limits:
    """What a decoder accepts.

    Bulk payloads (chunks, archives, Raft entries) are single byte strings under `bytes_max`. `items_max` is of one
    list. `lists_max` is of a whole message, for large ones that may come from nodes that are not trusted: a list takes
    one byte on the wire, eighty in memory, and a microsecond.
    """

    total_bytes_max: int = 1024 * 1024 + 1024
    text_bytes_max: int = 64 * 1024
    bytes_max: int = 1024 * 1024
    items_max: int = 10_000
    lists_max: int | None = None


DEFAULT_LIMITS = Limits()


class _Kinds(dict[type, Kind]):
    """By class."""

    def __missing__(self, cls: type) -> Kind:
        raise AssertionError(f"{cls.__name__} is not a message of this codec")


class Codec:
    """The table of message kinds of one domain (gossip, RPC, ledger entries, …); filled at import, then constant."""

    def __init__(self, limits: Limits = DEFAULT_LIMITS) -> None:
        self._limits = limits
        self._by_kind: dict[str, Kind] = {}
        self._by_class = _Kinds()
        self._downgrades: dict[str, Mapping[int, Upgrade]] = {}

    @property
    def limits(self) -> Limits:
        """What this codec's decoder accepts; who reads messages off a stream stops there."""
        return self._limits

    def message(
        self,
        kind: str,
        version: int = 1,
        upgrades: Mapping[int, Upgrade] | None = None,
        downgrades: Mapping[int, Upgrade] | None = None,
    ) -> Callable[[type[T]], type[T]]:
        """Class decorator: gives a frozen dataclass its name and version on the wire.

        Args:
            kind: The stable name, unique in this codec.
            version: Raised with every change of the fields.
            upgrades: For each older version, what turns its list of raw fields into the next version's.
            downgrades: For `encode_oldest`, the inverse of each upgrade that does more than append fields.
        """

        def register(cls: type[T]) -> type[T]:
            if kind in self._by_kind:
                raise AssertionError(f"message kind {kind!r} is taken by {self._by_kind[kind].cls}")
            entry = Kind(cls, kind, version, dict(upgrades or {}), self._encode_first, self._decode_first(cls))
            self._by_kind[kind] = entry
            self._by_class[cls] = entry
            if downgrades:
                self._downgrades[kind] = downgrades
            return cls

        return register

    def kinds(self) -> dict[str, int]:
        """Every kind with its current version, for tests and documentation."""
        return {entry.kind: entry.version for entry in self._by_kind.values()}

    def classes(self) -> tuple[type, ...]:
        """Every registered class, in the order of registration."""
        return tuple(self._by_class)

    def kind_of(self, message: object) -> str:
        """The wire name of a message of this codec."""
        return self._by_class[type(message)].kind

    def encode(self, message: object) -> bytes:
        """The canonical bytes of a registered message."""
        packed: bytes = msgpack.Packer(buf_size=SMALL_BYTES).pack(self._by_class[type(message)].encode(message))
        return packed

    def encode_oldest(self, message: object) -> bytes:
        """Encode a message in the oldest version that can hold it, so that older programs can read it.

        A version can hold it if that version's upgrade restores exactly the values that it lacks.
        """
        entry = self._by_class[type(message)]
        kind, version, fields = msgpack.unpackb(self.encode(message))
        while (upgrade := entry.upgrades.get(version - 1)) is not None:
            downgrade = self._downgrades.get(kind, {}).get(version - 1)
            older = downgrade(fields) if downgrade else fields[: 2 * len(fields) - len(upgrade(list(fields)))]
            if upgrade(list(older)) != fields:
                break
            version, fields = version - 1, older
        packed: bytes = msgpack.packb([kind, version, fields])
        return packed

    def encode_parts(self, message: object) -> list[bytes]:
        """The same bytes in parts: what is large among the fields is not copied."""
        kind, version, fields = self._by_class[type(message)].encode(message)
        packer = msgpack.Packer(use_bin_type=True)
        parts = [packer.pack_array_header(3) + packer.pack(kind) + packer.pack(version)]
        parts[0] += packer.pack_array_header(len(fields))
        for value in fields:
            if type(value) is bytes and len(value) >= _LARGE_BYTES:
                parts[-1] += _LARGE_HEAD.pack(0xC6, len(value))
                parts += [value, b""]
            else:
                parts[-1] += packer.pack(value)
        return parts

    def decode(self, payload: bytes | bytearray | memoryview, expected: type[T] | None = None) -> T:
        """The message in these bytes.

        Args:
            payload: What `encode` wrote, perhaps by another version of this program, perhaps by an enemy.
            expected: The class it has to be; anything else is an error.

        Raises:
            ProtocolError: The bytes are no message of this codec, or break a limit.
            UpgradeNeeded: A kind or version that this program does not know yet.
        """
        limits = self._limits
        if len(payload) > limits.total_bytes_max:
            why = f"the limit is {limits.total_bytes_max}"
            raise ProtocolError(f"message too large ({len(payload)} bytes)", why=why, code=DECODER)
        try:
            raw = msgpack.unpackb(
                payload,
                max_str_len=limits.text_bytes_max,
                max_bin_len=limits.bytes_max,
                max_array_len=limits.items_max,
                max_map_len=0,
                max_ext_len=0,
                object_hook=_never,  # empty ones pass those bounds
                ext_hook=_never,
                list_hook=_counting(limits.lists_max) if limits.lists_max and len(payload) > limits.lists_max else None,
            )
        except (ValueError, msgpack.exceptions.UnpackException, RecursionError) as error:
            raise _unreadable(error) from error
        try:
            message: T = self._message_of(raw) if expected is None else self._by_class[expected].decode(raw)
        except RecursionError:  # msgpack goes deeper than Python does
            raise ProtocolError("malformed message", why="it is nested too deeply", code=DECODER) from None
        if expected is not None and type(message) is not expected:
            raise ProtocolError(f"expected {expected.__name__} and got {type(message).__name__}")
        return message

    def _message_of(self, raw: Any) -> Any:
        """What `[kind, version, fields]` says."""
        if type(raw) is not list or len(raw) != 3:
            raise _not_a_message()
        kind, version, fields = raw
        if type(kind) is not str or type(version) is not int or type(fields) is not list:
            raise _not_a_message()
        entry = self._by_kind.get(kind)
        if entry is not None and version == entry.version:
            return entry.decode(raw)
        if entry is None:
            raise UpgradeNeeded(f"unknown message kind {kind!r}", hint="upgrade this node")
        if version > entry.version:
            raise UpgradeNeeded(
                f"{kind!r} has format version {version}, but this node supports up to {entry.version}",
                hint="upgrade this node",
            )
        for old in range(version, entry.version):  # none, as a rule
            upgrade = entry.upgrades.get(old)
            if upgrade is None:
                raise ProtocolError(f"{kind!r} version {old} is no longer readable")
            try:
                fields = upgrade(fields)  # nobody has checked them yet
            except (LookupError, TypeError, ValueError) as error:
                raise ProtocolError(f"malformed {kind!r} (version {old})", why=str(error)) from error
        return entry.decode([kind, entry.version, fields])

    def _encode_first(self, message: object) -> Any:
        entry = self._by_class[type(message)]
        entry.encode = self._build_encoder(entry.cls)
        return entry.encode(message)

    def _decode_first(self, cls: type) -> Convert:
        def decode(raw: Any) -> Any:
            entry = self._by_class[cls]
            entry.decode = maker(cls, self._by_class, self._message_of)
            return entry.decode(raw)

        return decode

    def _build_encoder(self, cls: type) -> Convert:
        return taker(cls, self._by_class)


def _never(*_: object) -> NoReturn:
    raise ValueError("it contains a map or an extension type")


def _counting(lists_max: int) -> Callable[[list[Any]], list[Any]]:
    """Is shown every list of one message."""
    numbers = itertools.count(1)

    def count(items: list[Any]) -> list[Any]:
        if next(numbers) > lists_max:
            raise ProtocolError("malformed message", why=f"it has more than {lists_max} lists", code=DECODER)
        return items

    return count


def _unreadable(error: Exception) -> ProtocolError:
    """msgpack tells a bound from other damage by its words alone; maps and extensions are never allowed."""
    if isinstance(error, msgpack.exceptions.StackError | RecursionError):
        return ProtocolError("malformed message", why="it is nested too deeply", code=DECODER)
    why = str(error) or type(error).__name__
    is_bound = any(f"exceeds max_{what}_len" in why for what in ("str", "bin", "array"))
    return ProtocolError("malformed message", why=why, code=DECODER if is_bound else None)


def _not_a_message() -> ProtocolError:
    return ProtocolError("malformed message", why="expected [kind, version, fields]")
