"""The messages on the stream between a primary and a follower.

    primary                       follower
    Probe                    ->
                             <-   Hello
    Start, Append...         ->                 if the primary's ring has the next frame
    CopyStart, CopyPart...   ->                 if not; another Probe follows
                             <-   CopyAnswer    to each part that is a question
    Diverged                 ->                 if the follower has committed frames that the primary lacks

`Heartbeat`, `Ack` and the messages of a repair may come at any time.

A message is a msgpack array of its kind and its fields. A reader ignores further fields, so a new one goes last and
has a default.
"""

from __future__ import annotations

from typing import Any, NamedTuple

import msgpack

from mesh.errors import ProtocolError
from scheduler.volumes.store.frames import FRAME_BYTES_MAX

VERSION = 1
BUFFER_BYTES_MAX = 2 * FRAME_BYTES_MAX
WHOLE = -1
"""The position from which a copy of everything is made."""


class Probe(NamedTuple):
    """Asks for a `Hello`, and ends what came before on this stream."""

    version: int
    group_id: str
    follower_id: str
    epoch: int
    writer: int


class Hello(NamedTuple):
    version: int
    committed: int
    last: int
    terms: tuple[tuple[int, int, int], ...]
    """The follower's history from `committed` on."""
    needs_copy: bool
    copy_since: int
    copy_end: int
    """The follower's files may hold content of its frames up to here, although they are not applied."""


class Start(NamedTuple):
    position: int
    """Both logs are equal up to here. The follower drops its later frames."""


class Append(NamedTuple):
    committed: int
    frame: bytes


class CopyStart(NamedTuple):
    since: int


class CopyPart(NamedTuple):
    data: bytes


class CopyAnswer(NamedTuple):
    data: bytes


class Diverged(NamedTuple):
    position: int
    """The follower's committed position, which is not in the primary's history."""


class Heartbeat(NamedTuple):
    committed: int
    sent_at: float | None
    """The primary's clock, if it wants an answer."""


class Ack(NamedTuple):
    synced: int | None
    """The follower has synced the primary's frames up to here. It is None between a `Probe` and a `Start`."""
    is_complete: bool
    is_full: bool
    sent_at: float | None
    """That of the heartbeat which this answers."""


class ChunkRequest(NamedTuple):
    inode: int
    chunk: int


class ChunkReply(NamedTuple):
    inode: int
    chunk: int
    data: bytes


type Message = (
    Probe
    | Hello
    | Start
    | Append
    | CopyStart
    | CopyPart
    | CopyAnswer
    | Diverged
    | Heartbeat
    | Ack
    | ChunkRequest
    | ChunkReply
)

KINDS: tuple[Any, ...] = (
    Probe,
    Hello,
    Start,
    Append,
    CopyStart,
    CopyPart,
    Diverged,
    Heartbeat,
    Ack,
    ChunkRequest,
    ChunkReply,
    CopyAnswer,
)
"""A message names its kind by the index here, so only append."""

_KIND_NUMBERS = {kind: number for number, kind in enumerate(KINDS)}


def encode(message: Message) -> bytes:
    encoded: bytes = msgpack.packb((_KIND_NUMBERS[type(message)], *message))
    return encoded


class Decoder:
    """Splits the bytes of a stream into messages. Its methods raise ProtocolError."""

    def __init__(self) -> None:
        self._unpacker = msgpack.Unpacker(use_list=False, max_buffer_size=BUFFER_BYTES_MAX, read_size=16 * 1024)

    def feed(self, data: bytes | memoryview) -> None:
        try:
            self._unpacker.feed(data)
        except msgpack.BufferFull as error:
            raise violation(f"a message has over {BUFFER_BYTES_MAX} bytes") from error

    def next_message(self) -> Message | None:
        """Return the next message, or None if it has not arrived completely."""
        try:
            for number, *fields in self._unpacker:
                kind = KINDS[number]
                message: Message = kind(*fields[: len(kind._fields)])
                return message
        except (ValueError, TypeError, IndexError) as error:
            raise violation(f"a message is malformed: {error!r}") from error
        return None


def violation(why: str) -> ProtocolError:
    """Return the error that closes a stream."""
    return ProtocolError("cannot replicate a volume", why=why)


def check_version(version: int) -> None:
    if version != VERSION:
        raise violation(f"the other member speaks version {version} of the protocol, and this one version {VERSION}")
