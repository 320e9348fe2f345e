"""The messages between the SQL process and the daemon, over a socket pair.

The daemon first sends `Begin`. The process then makes pipelined calls. Each has a number and a relative timeout in
seconds, because the two processes share no clock. The daemon checks liveness with `Ping`, and requests shutdown with
SIGTERM.

A message is a 4-byte length followed by its `CHANNEL` encoding.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from dataclasses import field

from mesh.dataclass import dataclass
from mesh.errors import FreecloudError, Kind, ProtocolError, rebuild
from mesh.versioned import Codec, Limits
from query.pgwire.limits import WireLimits

CHANNEL = Codec(Limits(total_bytes_max=1024 * 1024 + 2048))
"""An entry of the ledger has to fit, and may have 1 MiB."""


_LENGTH = struct.Struct(">I")


@CHANNEL.message("begin")
@dataclass(frozen=True, slots=True)
class Begin:
    """The daemon's first message to the SQL process, with its configuration. `key` decrypts only the SQL tables."""

    path: str  # of the file with the tables
    key: bytes
    password: str  # of this node's owner, for clients that come by TCP
    salt: bytes  # see `query.pgwire.scram.stand_in`
    pem: str  # the key and certificate that clients on other machines pin; "" for a loopback port
    limits: WireLimits
    memory_bytes_max: int
    idle_s: int  # so long nobody has to be connected before the process ends
    spill_bytes_max: int = 0
    free_bytes_min: int = 0  # of the disk: nothing spills into them
    node: str = ""  # its id, as a holder of shards
    shards: str = ""  # the folder for its shards
    shards_key: bytes = b""
    postgres_socket: str = ""  # see `query.attached.managed`


@CHANNEL.message("propose")
@dataclass(frozen=True, slots=True)
class Propose:
    """Asks the daemon to commit an entry through Raft (`Access.propose`)."""

    number: int
    seconds: float
    entry: bytes
    is_blind: bool = False  # see `Access.propose_soon`


@CHANNEL.message("read-barrier")
@dataclass(frozen=True, slots=True)
class ReadBarrier:
    """Asks the daemon for a Raft read barrier, so that the next local read sees every write committed so far."""

    number: int
    seconds: float


@CHANNEL.message("age")
@dataclass(frozen=True, slots=True)
class Age:
    """Asks the daemon how many seconds out of date this node's tables may be. The reply has the answer in `detail`."""

    number: int
    seconds: float
    is_proven: bool = False  # an upper bound is needed, so replayed heartbeats do not count


@CHANNEL.message("done")
@dataclass(frozen=True, slots=True)
class Answer:
    """The daemon's reply that the SQL process's request with this number succeeded."""

    number: int
    detail: str = ""


@CHANNEL.message("failed")
@dataclass(frozen=True, slots=True)
class Failure:
    """The reply that a request between the SQL process and the daemon failed, with the error's code and texts."""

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
    """The daemon's liveness check. The SQL process replies with `Awake` immediately."""


@CHANNEL.message("awake")
@dataclass(frozen=True, slots=True)
class Awake:
    """The reply to `Ping`, with the SQL process's counts of connections, failed logins and limits reached."""

    connections: int
    wrong_passwords: int  # since it last said so
    limits_met: tuple[tuple[str, int], ...]  # likewise; see `PgServer.take_limits_met`


@CHANNEL.message("refused")
@dataclass(frozen=True, slots=True)
class Refused:
    """Tells the daemon of an app's statement that needs PostgreSQL; see `query.channel.refusals`."""

    role: str
    text: str


@CHANNEL.message("instance-url")
@dataclass(frozen=True, slots=True)
class InstanceUrl:
    """A message that gives the SQL process the decrypted connection URL of an external PostgreSQL server."""

    secret: str  # `Instance.secret`
    url: str = field(repr=False)  # "": it was detached


@CHANNEL.message("mesh-level")
@dataclass(frozen=True, slots=True)
class MeshLevel:
    """The mesh's feature level, for the SQL process's gate (`mesh.levels`). It is sent again when it rises."""

    level: int


@CHANNEL.message("set-tracing")
@dataclass(frozen=True, slots=True)
class SetTracing:
    """Turns tracing in the SQL process on or off."""

    is_on: bool


@CHANNEL.message("span-batch")
@dataclass(frozen=True, slots=True)
class SpanBatch:
    """A message that carries finished tracing spans from the SQL process to the daemon.

    `query.channel.spans` encodes them, and is imported only while tracing is on.
    """

    payload: bytes


@CHANNEL.message("keeper-at")
@dataclass(frozen=True, slots=True)
class KeeperAt:
    """Tells the SQL process how to reach the cluster's current lock manager (the "keeper" of the locks).

    It names a tunnel, a connection that the daemon relays. Locks granted through the previous tunnel are lost.
    """

    tunnel: int  # 0: the process keeps them itself
    is_leader: bool = False  # with 0: it keeps them for the whole mesh, and not for want of a tunnel
    is_part_time: bool = False  # this node's role


@CHANNEL.message("replica-role")
@dataclass(frozen=True, slots=True)
class ReplicaRole:
    """Tells the SQL process whether this node is a voter or learner of the Raft group, when that changes."""

    is_replica: bool  # the leader sends this node its entries; an observer has to request them


@CHANNEL.message("passed")
@dataclass(frozen=True, slots=True)
class Passed:
    """A lock request or reply (`query.locking`) that the daemon relays to or from another node's SQL process."""

    tunnel: int
    payload: bytes
    is_current: bool = False  # this node has applied every write that was complete when the leader sent the message


@CHANNEL.message("closed")
@dataclass(frozen=True, slots=True)
class Closed:
    """A message about closing a tunnel, the connection that carries lock messages to another node.

    From the daemon it reports that the tunnel has closed; from the SQL process it requests that.
    """

    tunnel: int


INSTANCE_PREFIX = "pg:"
"""Begins the id of a holder that is an attached instance. The asking node's own SQL process serves such calls."""


@CHANNEL.message("ask-holder")
@dataclass(frozen=True, slots=True)
class AskHolder:
    """Carries a request for a shard-storing server (`query.shards.messages`) between two processes of a node.

    These messages have a socket pair of their own, and go both ways.
    """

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


AboutLocks = KeeperAt | ReplicaRole | Passed | Closed
Call = Propose | ReadBarrier | Age
AboutTraces = SetTracing | SpanBatch
AboutHolders = AskHolder | HolderAnswer
Settings = Begin | InstanceUrl | MeshLevel
Message = Settings | Call | Answer | Failure | Ping | Awake | Refused | AboutLocks | AboutHolders | AboutTraces


def encode(message: object, codec: Codec = CHANNEL) -> bytes:
    """A message as it is sent."""
    payload = codec.encode(message)
    return _LENGTH.pack(len(payload)) + payload


class Decoder[Heard]:
    """Decodes a byte stream into messages. It buffers at most one incomplete message."""

    def __init__(self, codec: Codec) -> None:
        self._codec = codec
        self._pending = bytearray()

    @property
    def is_empty(self) -> bool:
        """Whether no part of a message is buffered."""
        return not self._pending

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
