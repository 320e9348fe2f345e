"""The long-polled RPC through which trusted nodes learn whether a node at a hosting provider is idle."""

from __future__ import annotations

from mesh.dataclass import dataclass
from mesh.link.priorities import Priority
from mesh.names import Role
from mesh.rpc.server import CallType, Method
from mesh.versioned import Codec, Limits

ACTIVITY = Codec(Limits(total_bytes_max=256, text_bytes_max=64, bytes_max=0, items_max=8))

HOLD_S = 60.0
"""A request is answered after this long even if nothing has changed."""


@ACTIVITY.message("sleep.activity")
@dataclass(frozen=True, slots=True)
class Activity:
    is_idle: bool = False
    is_relaying: bool = False


@ACTIVITY.message("sleep.await-activity")
@dataclass(frozen=True, slots=True)
class AwaitActivity:
    idle_s: int  # the time without work after which the node is idle
    after: Activity | None  # the last answer. None on a new link, which ends the node's idleness


AWAIT_ACTIVITY = Method(
    "sleep.await-activity",
    AwaitActivity,
    Activity,
    ACTIVITY,
    Role.TRUSTED,
    Priority.CONTROL,
    CallType.UNARY,
    allow_untrusted=True,
)
