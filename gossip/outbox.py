"""The I/O that the SWIM state machine requests, such as sends, buffered until the gossip service performs it."""

from __future__ import annotations

from dataclasses import field

from gossip.events import GossipEvent, Note
from mesh.dataclass import dataclass
from mesh.names import NodeId


@dataclass(frozen=True, slots=True)
class Send:
    """Asks the I/O layer to send a gossip packet by UDP or on the peer connection. Success need not be reported."""

    to: NodeId
    address: str  # host:port, or `routes.LINK`
    payload: bytes  # short enough to leave room for the encryption overhead


@dataclass(frozen=True, slots=True)
class ProbeByStream:
    """Asks the I/O layer to ping a member over its connection, not UDP, and report to `Swim.receive_stream_result`."""

    target: NodeId
    sequence: int
    deadline: float


@dataclass(frozen=True, slots=True)
class Exchange:
    """Asks the I/O layer to run a push-pull state exchange with a peer.

    It calls `Swim.begin_exchange` first and `Swim.exchange_finished` at the end.
    """

    peer: NodeId
    wanted: tuple[NodeId, ...]  # fetch only these members' states; empty: compare all


@dataclass(frozen=True, slots=True)
class Output:
    """One batch of I/O requests and events from the SWIM state machine. Handle each field's items in order."""

    sends: tuple[Send, ...] = ()
    stream_probes: tuple[ProbeByStream, ...] = ()
    exchanges: tuple[Exchange, ...] = ()
    events: tuple[GossipEvent, ...] = ()
    notes: tuple[Note, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.sends or self.stream_probes or self.exchanges or self.events or self.notes)


@dataclass(slots=True)
class Outbox:
    """Buffers the SWIM state machine's I/O requests and events. It has no limit: it is drained after every input."""

    sends: list[Send] = field(default_factory=list)
    stream_probes: list[ProbeByStream] = field(default_factory=list)
    exchanges: list[Exchange] = field(default_factory=list)
    events: list[GossipEvent] = field(default_factory=list)
    notes: list[Note] = field(default_factory=list)

    def drain(self) -> Output:
        output = Output(
            tuple(self.sends),
            tuple(self.stream_probes),
            tuple(self.exchanges),
            tuple(self.events),
            tuple(self.notes),
        )
        for part in (self.sends, self.stream_probes, self.exchanges, self.events, self.notes):
            part.clear()
        return output
