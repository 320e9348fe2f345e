"""What the process that has the sessions and the daemon say to each other, over a pair of sockets.

The daemon speaks first: `Begin`. From then on the process calls, as often as it likes and without waiting for earlier
answers; each call has a number, and the seconds that its caller still has, for their clocks have nothing in common.
In between the daemon asks whether the process is awake (`Ping`). SIGTERM tells it to come to an end.

Each message is its length in 4 bytes and what `CHANNEL` writes.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from dataclasses import field
from typing import Generic, TypeVar

from mesh.dataclass import dataclass
from mesh.errors import FreecloudError, Kind, ProtocolError, rebuild
from mesh.versioned import Codec, Limits
from query.pgwire.limits import WireLimits

CHANNEL = Codec(Limits(total_bytes_max=1024 * 1024 + 2048))
"""An entry of the ledger has to fit, and may have 1 MiB."""

Heard = TypeVar("Heard")

_LENGTH = struct.Struct(">I")


@CHANNEL.message("begin")
@dataclass(frozen=True, slots=True)
class Begin:
    """All that the process is told of its node; the key opens the tables and nothing else."""

    path: str  # of the file with the tables
    key: bytes
    password: str  # of this node's owner, for clients that come by TCP
    salt: bytes  # see `query.pgwire.scram.stand_in`
    pem: str  # a key and its certificate, for those from other machines; "": none can come
    limits: WireLimits
    memory_bytes_max: int
    idle_s: int  # so long nobody has to be connected before the process ends
    spill_bytes_max: int = 0
    free_bytes_min: int = 0  # of the disk: nothing spills into them
    node: str = ""  # its id, as a holder of shards
    shards: str = ""  # the folder for its shards
    shards_key: bytes = b""


@CHANNEL.message("propose")
@dataclass(frozen=True, slots=True)
class Propose:
    """See `Access.propose`."""

    number: int
    seconds: float
    entry: bytes
    level: int  # that the mesh has to have for it
    is_blind: bool = False  # see `Access.propose_soon`


@CHANNEL.message("read-barrier")
@dataclass(frozen=True, slots=True)
class ReadBarrier:
    """See `Access.read_barrier`."""

    number: int
    seconds: float


@CHANNEL.message("age")
@dataclass(frozen=True, slots=True)
class Age:
    """See `Access.age`; the seconds are the answer's `detail`."""

    number: int
    seconds: float


@CHANNEL.message("done")
@dataclass(frozen=True, slots=True)
class Answer:
    """The call of this number was carried out."""

    number: int
    detail: str = ""


@CHANNEL.message("failed")
@dataclass(frozen=True, slots=True)
class Failure:
    """It was not; the fields are those of an error of `mesh.errors`."""

    number: int
    code: str
    kind: Kind
    what: str
    why: str
    hint: str

    def error(self) -> FreecloudError:
        """The same error, for the caller."""
        return rebuild(self.code, self.kind, self.what, self.why, self.hint)


def failure_of(number: int, error: FreecloudError) -> Failure:
    """What the caller of this call is told of an error."""
    return Failure(number, error.stable_code, error.kind, error.what, error.why, error.hint)


@CHANNEL.message("ping")
@dataclass(frozen=True, slots=True)
class Ping:
    """To be answered with `Awake` at once."""


@CHANNEL.message("awake")
@dataclass(frozen=True, slots=True)
class Awake:
    """How the process is."""

    connections: int
    wrong_passwords: int  # since it last said so
    limits_met: tuple[tuple[str, int], ...]  # likewise; see `PgServer.take_limits_met`


@CHANNEL.message("instance-url")
@dataclass(frozen=True, slots=True)
class InstanceUrl:
    """The decrypted URL of an attached instance."""

    secret: str  # `Instance.secret`
    url: str = field(repr=False)  # "": it was detached


@CHANNEL.message("set-tracing")
@dataclass(frozen=True, slots=True)
class SetTracing:
    """Tells the process whether a destination takes traces."""

    is_on: bool


@CHANNEL.message("span-batch")
@dataclass(frozen=True, slots=True)
class SpanBatch:
    """Finished spans, encoded by `query.channel.spans`, which is imported only while tracing is on."""

    payload: bytes


@CHANNEL.message("keeper-at")
@dataclass(frozen=True, slots=True)
class KeeperAt:
    """From now on locks are asked for through this tunnel, and those of the one before have lapsed."""

    tunnel: int  # 0: the process keeps them itself
    is_leader: bool = False  # with 0: it keeps them for the whole mesh, and not for want of a tunnel


@CHANNEL.message("tenures-known")
@dataclass(frozen=True, slots=True)
class TenuresKnown:
    """The mesh is at `TENURES_LEVEL`: from now on keepers tell their tenures, and commits name them."""


@CHANNEL.message("advisory-locks-known")
@dataclass(frozen=True, slots=True)
class AdvisoryLocksKnown:
    """The mesh is at `ADVISORY_LEVEL`."""


@CHANNEL.message("passed")
@dataclass(frozen=True, slots=True)
class Passed:
    """A message of `query.locking`, for another node's process or from one."""

    tunnel: int
    payload: bytes


@CHANNEL.message("closed")
@dataclass(frozen=True, slots=True)
class Closed:
    """Another node's tunnel has ended; said by the process: a tunnel is to be ended."""

    tunnel: int


INSTANCE_PREFIX = "pg:"
"""Begins the id of a holder that is an attached instance. The asking node's own SQL process serves such calls."""


@CHANNEL.message("ask-holder")
@dataclass(frozen=True, slots=True)
class AskHolder:
    """A request of `query.shards.messages`. These have a pair of sockets of their own, and go both ways."""

    number: int
    seconds: float
    holder: str
    request: bytes
    is_poll: bool


@CHANNEL.message("holder-answer")
@dataclass(frozen=True, slots=True)
class HolderAnswer:
    number: int
    response: bytes


AboutLocks = KeeperAt | TenuresKnown | AdvisoryLocksKnown | Passed | Closed
Call = Propose | ReadBarrier | Age
AboutTraces = SetTracing | SpanBatch
AboutHolders = AskHolder | HolderAnswer
Message = Begin | Call | Answer | Failure | Ping | Awake | AboutLocks | AboutHolders | AboutTraces | InstanceUrl


def encode(message: object, codec: Codec = CHANNEL) -> bytes:
    """A message as it is sent."""
    payload = codec.encode(message)
    return _LENGTH.pack(len(payload)) + payload


class Decoder(Generic[Heard]):
    """Bytes in, messages out; holds no more than one that is not whole yet."""

    def __init__(self, codec: Codec) -> None:
        self._codec = codec
        self._pending = bytearray()

    def feed(self, received: bytes) -> Iterator[Heard]:
        """Every message that these bytes complete.

        Raises:
            ProtocolError: They are none. The decoder must not be used any further.
        """
        pending = self._pending
        pending += received
        position = 0
        try:
            while len(pending) - position >= _LENGTH.size:
                (size,) = _LENGTH.unpack_from(pending, position)
                if size > self._codec.limits.total_bytes_max:
                    raise ProtocolError(
                        f"SQL process message of {size} bytes is too large",
                        why=f"the limit is {self._codec.limits.total_bytes_max} bytes",
                    )
                end = position + _LENGTH.size + size
                if end > len(pending):
                    break
                message: Heard = self._codec.decode(bytes(pending[position + _LENGTH.size : end]))
                position = end
                yield message
        finally:
            del pending[:position]
