"""The effects that the SWIM state machine requests, and the buffer that holds them until the driver takes them."""

from __future__ import annotations

from dataclasses import field

from gossip.events import GossipEvent, Note
from mesh.dataclass import dataclass
from mesh.names import NodeId


@dataclass(frozen=True, slots=True)
class Send:
    """Effect: send a packet as an encrypted datagram or on the peer connection. Success need not be reported."""

    to: NodeId
    address: str  # host:port, or `routes.LINK`
    payload: bytes  # short enough to leave room for the encryption overhead


@dataclass(frozen=True, slots=True)
class ProbeByStream:
    """Effect: ping a member over its connection instead of UDP, and pass the result to `receive_stream_result`."""

    target: NodeId
    sequence: int
    deadline: float


@dataclass(frozen=True, slots=True)
class Exchange:
    """Effect: run a push-pull exchange with a peer, using `begin_exchange` and then `exchange_finished`."""

    peer: NodeId
    wanted: tuple[NodeId, ...]  # fetch only these members' states; empty: compare all


@dataclass(frozen=True, slots=True)
class Output:
    """One batch of effects from the SWIM state machine. The items of each field must be performed in order."""

    sends: tuple[Send, ...] = ()
    stream_probes: tuple[ProbeByStream, ...] = ()
    exchanges: tuple[Exchange, ...] = ()
    events: tuple[GossipEvent, ...] = ()
    notes: tuple[Note, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.sends or self.stream_probes or self.exchanges or self.events or self.notes)


@dataclass(slots=True)
class Outbox:
    """The SWIM state machine's pending effects. It needs no size limit, because it is drained after every input."""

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
