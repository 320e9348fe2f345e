"""The RPC that probes a member over its link. Untrusted nodes answer it too, although they run no gossip."""

from __future__ import annotations

from gossip.messages import GOSSIP, StreamAnswer, StreamProbe
from mesh.names import Role
from mesh.rpc.server import CallType, Method, Priority

STREAM_PROBE = Method(
    "gossip.stream-probe",
    StreamProbe,
    StreamAnswer,
    GOSSIP,
    Role.MEMBER,
    Priority.CONTROL,
    CallType.UNARY,
    early=True,
    for_guests=True,
)
