"""Versioned msgpack serialization of frozen dataclasses, for the network and the disk.

A message is `[kind, version, [field, …]]`. Fields are positional and are validated against the dataclass on decoding,
so no value of a wrong type or size reaches a state machine. A nested dataclass that is not a message is written as just
its fields.

A new trailing field is declared with `mesh.added_fields.added`, and any other change needs a new kind; `mesh.levels`
holds both back during an upgrade. Older versions of a kind are read through `upgrades`.

Encoding is canonical (sets are sorted), so equal values give equal bytes, which can be signed or hashed.

Source: chained versions as in Garage's `util/migrate.rs`; limits: see `Limits`.
"""

from __future__ import annotations

import itertools
import struct
from collections.abc import Callable, Mapping
from typing import Any, NoReturn

import msgpack

from mesh.codegen import Convert, Kind, Upgrade, build_decoder, build_encoder
from mesh.dataclass import dataclass
from mesh.errors import ProtocolError, UpgradeNeeded

SMALL_BYTES = 512
"""The msgpack packer's initial buffer. It fits Python's small-object allocator, unlike the default of 256 KiB."""

DECODER = "limit.decoder"

DEPTH_MAX = 32
"""The maximum nesting depth of a message type, which a test enforces. The decoder builds only what the type allows,
so it need not track the depth itself.
"""

_LARGE_BYTES = 64 * 1024
_LARGE_HEAD = struct.Struct(">BI")
"""The msgpack header of a large byte string: the "bin 32" marker and the length."""


@dataclass(frozen=True, slots=True)
class Limits:
    """The size limits that a decoder enforces.

    `bytes_max` limits one byte string, such as a chunk, an archive or a Raft entry. `items_max` limits the length of
    one list. `lists_max` limits the number of lists in a message. Set it for large messages from untrusted nodes,
    because a list takes one byte on the wire but eighty in memory and a microsecond to decode.
    """

    total_bytes_max: int = 1024 * 1024 + 1024
    text_bytes_max: int = 64 * 1024
    bytes_max: int = 1024 * 1024
    items_max: int = 10_000
    lists_max: int | None = None


DEFAULT_LIMITS = Limits()


class _Kinds(dict[type, Kind]):
    """Maps each message class to its registry entry. Looking up an unregistered class raises AssertionError."""

    def __missing__(self, cls: type) -> Kind:
        raise AssertionError(f"{cls.__name__} is not a message of this codec")


class Codec:
    """Encodes and decodes the messages of one domain, such as gossip or RPC. Messages are registered at import time."""

    def __init__(self, limits: Limits = DEFAULT_LIMITS) -> None:
        self._limits = limits
        self._by_kind: dict[str, Kind] = {}
        self._by_class = _Kinds()
        self._downgrades: dict[str, Mapping[int, Upgrade]] = {}

    @property
    def limits(self) -> Limits:
        """The decoder's size limits. Code that reads messages from a stream must not buffer more than these allow."""
        return self._limits

    def message[T](
        self,
        kind: str,
        version: int = 1,
        upgrades: Mapping[int, Upgrade] | None = None,
        downgrades: Mapping[int, Upgrade] | None = None,
        *,
        level: int = 0,
    ) -> Callable[[type[T]], type[T]]:
        """Return a class decorator that registers a frozen dataclass as a message with this wire name and version.

        Args:
            kind: The stable name, unique in this codec.
            version: The version of its format, which is written with each message.
            upgrades: For each older version, a function that converts its raw fields to those of the next version.
            downgrades: For `encode_oldest`, the inverse of each upgrade that does more than append fields.
            level: The feature level that added the kind. It is not encoded until the mesh has reached that level.
        """

        def register(cls: type[T]) -> type[T]:
            if kind in self._by_kind:
                raise AssertionError(f"message kind {kind!r} is taken by {self._by_kind[kind].cls}")
            entry = Kind(cls, kind, version, dict(upgrades or {}), self._encode_first, self._decode_first(cls), level)
            self._by_kind[kind] = entry
            self._by_class[cls] = entry
            if downgrades:
                self._downgrades[kind] = downgrades
            return cls

        return register

    def kinds(self) -> dict[str, int]:
        """Return each message's wire name and current version, for tests and documentation."""
        return {entry.kind: entry.version for entry in self._by_kind.values()}

    def classes(self) -> tuple[type, ...]:
        """Return the message classes in order of registration."""
        return tuple(self._by_class)

    def kind_of(self, message: object) -> str:
        """Return a message's wire name."""
        return self._by_class[type(message)].kind

    def encode(self, message: object) -> bytes:
        """Encode a registered message to its canonical bytes."""
        packed: bytes = msgpack.Packer(buf_size=SMALL_BYTES).pack(self._by_class[type(message)].encode(message))
        return packed

    def encode_oldest(self, message: object) -> bytes:
        """Encode a message in the oldest format version that can represent it, so that older nodes can read it.

        An older version is used only if upgrading the result gives back exactly the same message.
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
        """Encode a message as a list of buffers to be concatenated, which avoids copying large byte fields."""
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

    def decode[T](self, payload: bytes | bytearray | memoryview, expected: type[T] | None = None) -> T:
        """Decode and validate a message.

        Args:
            payload: The encoded message. It may come from another version or from an attacker.
            expected: The class that the message must have, if any.

        Raises:
            ProtocolError: The bytes are not a valid message of this codec, or exceed a limit.
            UpgradeNeeded: The message's kind or version is unknown to this node.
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
                object_hook=_reject_map_or_extension,  # empty maps and extensions pass the limits above
                ext_hook=_reject_map_or_extension,
                list_hook=_list_limiter(limits.lists_max)
                if limits.lists_max and len(payload) > limits.lists_max
                else None,
            )
        except (ValueError, msgpack.exceptions.UnpackException, RecursionError) as error:
            raise _decode_error(error) from error
        try:
            message: T = self._message_of(raw) if expected is None else self._by_class[expected].decode(raw)
        except RecursionError:  # msgpack allows deeper nesting than Python's stack
            raise ProtocolError("malformed message", why="it is nested too deeply", code=DECODER) from None
        if expected is not None and type(message) is not expected:
            raise ProtocolError(f"expected {expected.__name__} and got {type(message).__name__}")
        return message

    def _message_of(self, raw: Any) -> Any:
        """Build a message from `[kind, version, fields]`, upgrading an older version first."""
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
        for old in range(version, entry.version):
            upgrade = entry.upgrades.get(old)
            if upgrade is None:
                raise ProtocolError(f"{kind!r} version {old} is no longer readable")
            try:
                fields = upgrade(fields)  # the fields have not been validated yet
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
            entry.decode = build_decoder(cls, self._by_class, self._message_of)
            return entry.decode(raw)

        return decode

    def _build_encoder(self, cls: type) -> Convert:
        return build_encoder(cls, self._by_class)


def _reject_map_or_extension(*_: object) -> NoReturn:
    raise ValueError("it contains a map or an extension type")


def _list_limiter(lists_max: int) -> Callable[[list[Any]], list[Any]]:
    """Return a msgpack list hook that rejects a message with more than `lists_max` lists."""
    numbers = itertools.count(1)

    def count(items: list[Any]) -> list[Any]:
        if next(numbers) > lists_max:
            raise ProtocolError("malformed message", why=f"it has more than {lists_max} lists", code=DECODER)
        return items

    return count


def _decode_error(error: Exception) -> ProtocolError:
    """Convert a msgpack error to a ProtocolError.

    Only the error's text distinguishes an exceeded limit from corruption. Maps and extensions count as corruption.
    """
    if isinstance(error, msgpack.exceptions.StackError | RecursionError):
        return ProtocolError("malformed message", why="it is nested too deeply", code=DECODER)
    why = str(error) or type(error).__name__
    is_over_limit = any(f"exceeds max_{what}_len" in why for what in ("str", "bin", "array"))
    return ProtocolError("malformed message", why=why, code=DECODER if is_over_limit else None)


def _not_a_message() -> ProtocolError:
    return ProtocolError("malformed message", why="expected [kind, version, fields]")
