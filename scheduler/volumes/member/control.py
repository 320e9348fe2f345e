"""The messages between a daemon and a member process.

Each message is one msgpack map in one packet of a SOCK_SEQPACKET socket. A primary outlives an upgrade of its daemon,
so a reader ignores unknown keys, every new field has a default, and no field changes its meaning. `VERSION` rises only
when a daemon must no longer drive an older process.
"""

from __future__ import annotations

from math import inf
from typing import Any, NamedTuple

import msgpack

VERSION = 1
MESSAGE_BYTES_MAX = 64 * 1024

SOCKET_NAME, LOCK_NAME, LOG_NAME = "control.sock", "lock", "output.log"

ADOPT, DUTY, LEASE, STREAM = "adopt", "duty", "lease", "stream"
STATUS, WATCH, BARRIER, STOP = "status", "watch", "barrier", "stop"

PRIMARY, FOLLOWER = "primary", "follower"
"""The roles. A follower is a standby or a joiner; only the primary's duty tells these apart."""

# The causes of a `Failure`.
LOCKED = "locked"  # another process has the store
MISSING = "missing"  # there is no store, or a primary found an incomplete one
FOREIGN = "foreign"  # the store belongs to another group, or has a newer format
STALE_EPOCH = "stale-epoch"  # the store has led this epoch or has seen a later one
NO_MOUNT = "no-mount"  # FUSE or a namespace is not available
DISK_FULL = "disk-full"
DISK_ERROR = "disk-error"
DAMAGED = "damaged"
LEASE_ENDED = "lease-ended"
REFUSED = "refused"  # a request does not fit the role or the duty; the process goes on
CRASHED = "crashed"  # a bug, or a signal


class Failure(Exception):
    """The reason why a member process ends, or refuses a request."""

    def __init__(self, cause: str, why: str) -> None:
        super().__init__(why)
        self.cause, self.why = cause, why


class Duty(NamedTuple):
    """What the cluster state asks of a member. A new epoch closes all streams, and an older one is refused."""

    epoch: int
    standbys: tuple[str, ...] = ()
    """For a primary: one of these members must acknowledge each frame."""
    joiners: tuple[str, ...] = ()
    """For a primary: these members get the frames too."""
    is_alone: bool = False
    """For a primary: its own sync commits a frame."""
    is_cut_off: bool = False
    """The member has no stream and commits nothing, for the rest of this epoch."""
    lease_until: float = inf
    """For a primary: it exits at this CLOCK_BOOTTIME."""


class Mount(NamedTuple):
    """Where a primary mounts its store, and as which users it presents the store's owners."""

    point: str
    first_id: int
    id_count: int
    first_group: int


class Options(NamedTuple):
    """The settings of a process, which are fixed for its life."""

    store: str
    """The store's directory."""
    group_id: str
    member_id: str
    role: str
    mount: Mount | None = None
    may_create: bool = False
    """For a joiner: create an empty, incomplete store if there is none."""
    silence_s: float = 5.0
    """A stream is closed when nothing has arrived for this long. Heartbeats are sent ten times as often."""
    scrub_delay_s: float = 600.0
    """The time until the first scrub."""


class FollowerStatus(NamedTuple):
    """A primary's view of one follower."""

    id: str
    is_streaming: bool = False
    """The follower is connected, has a complete store, and gets frames from the ring."""
    is_caught_up: bool = False
    """It streams, and has synced all that was committed a moment ago. A joiner can be admitted."""
    is_copying: bool = False
    is_diverged: bool = False
    """It holds committed frames that the primary's history lacks, so the primary has gone back in time."""
    synced: int = 0
    copied_bytes: int = 0
    round_trip_s: float = 0.0
    silent_s: float = 0.0
    """The time since its last message, or since it entered the duty."""
    is_outrun: bool = False
    """Its copies do not gain on the app, even if that is slowed as far as it may be."""


class Status(NamedTuple):
    """A member's report."""

    role: str
    member_id: str
    pid: int
    epoch: int
    """That of the duty."""
    last: tuple[int, int] = (0, 0)
    """The epoch and position of the last synced frame."""
    committed: int = 0
    is_complete: bool = False
    """An incomplete store must never be promoted."""
    is_cut_off: bool = False
    """The duty is cut off and all frames are synced, so `last` is final for this epoch."""
    is_full: bool = False
    damage: str = ""
    """What the scrub has found."""
    stalled_s: float = 0.0
    """How long the running sync of the ring has taken."""

    # A follower's fields
    is_streaming: bool = False
    is_newer: bool = False
    """The primary lacks frames that this member knows to be committed. The member keeps them, and takes nothing."""

    # A primary's fields
    is_mounted: bool = False
    barrier_epoch: int = 0
    """The latest epoch in which a barrier has passed. If it equals `epoch`, the daemon may confirm `in_sync`."""
    waiting_s: float = 0.0
    """The age of the oldest uncommitted frame."""
    followers: tuple[FollowerStatus, ...] = ()


def check_successor(old: Duty, new: Duty) -> None:
    """Refuse a duty that is older than the current one, such as one from a delayed request."""
    if new.epoch < old.epoch:
        raise Failure(STALE_EPOCH, f"the duty has epoch {new.epoch}, but the member has seen epoch {old.epoch}")
    if new.epoch == old.epoch and old.is_cut_off and not new.is_cut_off:
        raise Failure(STALE_EPOCH, f"the member is cut off in epoch {old.epoch}")


def check_stream(duty: Duty, epoch: int) -> None:
    if duty.is_cut_off:
        raise Failure(REFUSED, f"the member is cut off in epoch {duty.epoch}")
    if epoch != duty.epoch:
        raise Failure(REFUSED, f"the stream is for epoch {epoch}, but the member is in epoch {duty.epoch}")


def pack(**fields: Any) -> bytes:
    """Encode a message. Records become maps, so that their fields can be extended."""
    packet: bytes = msgpack.packb({"version": VERSION, **{key: _plain(value) for key, value in fields.items()}})
    return packet


def unpack(packet: bytes) -> dict[str, Any]:
    """Decode a message.

    Raises:
        Failure: It is invalid, or has another version.
    """
    try:
        message = msgpack.unpackb(packet, use_list=False)
    except ValueError as error:
        raise Failure(REFUSED, f"invalid control message: {error}") from error
    if not isinstance(message, dict):
        raise Failure(REFUSED, "invalid control message: it is not a map")
    if message.get("version") != VERSION:
        raise Failure(REFUSED, f"the control message has version {message.get('version')}, and not {VERSION}")
    return message


def read_duty(fields: dict[str, Any]) -> Duty:
    return Duty(**_known(Duty._fields, fields))


def read_options(fields: dict[str, Any]) -> Options:
    known = _known(Options._fields, fields)
    if known.get("mount") is not None:
        known["mount"] = Mount(**_known(Mount._fields, known["mount"]))
    return Options(**known)


def read_status(fields: dict[str, Any]) -> Status:
    known = _known(Status._fields, fields)
    followers = known.get("followers", ())
    known["followers"] = tuple(FollowerStatus(**_known(FollowerStatus._fields, each)) for each in followers)
    return Status(**known)


def _known(names: tuple[str, ...], fields: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if name in names}


def _plain(value: Any) -> Any:
    if isinstance(value, Duty | Mount | Options | FollowerStatus | Status):
        return {name: _plain(each) for name, each in value._asdict().items()}
    if isinstance(value, tuple):
        return [_plain(each) for each in value]
    return value
