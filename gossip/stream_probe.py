"""The RPC that pings a member over its connection, not UDP. Untrusted nodes run no gossip, but answer it too."""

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
    allow_untrusted=True,
)
