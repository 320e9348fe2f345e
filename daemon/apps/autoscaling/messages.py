"""The RPCs with which trusted nodes report app load to the Raft leader and read an app's autoscaling status."""

from __future__ import annotations

import trio

from daemon.apps.autoscaling.service import CALL_LEADER, Envelope
from mesh.dataclass import dataclass
from mesh.names import NodeId
from mesh.peers.peers import Peers
from mesh.versioned import Codec, Limits
from scheduler.autoscaling.signals import AppLoad, Reading

AUTOSCALING = Codec(Limits(text_bytes_max=1024))


@AUTOSCALING.message("autoscale.report")
@dataclass(frozen=True, slots=True)
class Report:
    loads: tuple[AppLoad, ...]


@AUTOSCALING.message("autoscale.receipt")
@dataclass(frozen=True, slots=True)
class Receipt:
    is_accepted: bool  # false if the receiver does not lead


@AUTOSCALING.message("autoscale.read-status")
@dataclass(frozen=True, slots=True)
class ReadStatus:
    app: str


@AUTOSCALING.message("autoscale.status")
@dataclass(frozen=True, slots=True)
class StatusReply:
    readings: tuple[Reading, ...]
    notes: tuple[str, ...]


async def call_leader[T](
    peers: Peers, leader: NodeId, request: Report | ReadStatus, reply: type[T], wait_s: float
) -> T:
    """Send a request and return the reply. Raises as `Peers.call`."""
    envelope = Envelope(AUTOSCALING.encode(request))
    response = await peers.call(leader, CALL_LEADER, envelope, deadline=trio.current_time() + wait_s)
    return AUTOSCALING.decode(response.payload, reply)
