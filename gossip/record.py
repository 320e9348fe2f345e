"""Node records: the metadata that each node signs about itself and that all nodes disseminate.

A record is always sent whole, never as a delta, so a reader never sees a mix of two versions. It is at most 4 KiB. Its
owner rounds and rate-limits the fields that change quickly, such as load.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from enum import Enum
from math import inf

from mesh.added_fields import added
from mesh.dataclass import dataclass
from mesh.errors import ExhaustedError, ProtocolError, UpgradeNeeded
from mesh.names import NodeId
from mesh.versioned import Codec, Limits

RECORD_BYTES_MAX = 4096
"""Size limit of an encoded node record. memberlist allows 512 B, but ours lists app replicas for ingress routing."""

RECORD = Codec(Limits(total_bytes_max=RECORD_BYTES_MAX, text_bytes_max=512, bytes_max=RECORD_BYTES_MAX, items_max=200))

SIGNING_DOMAIN = b"freecloud-record-1"

CONDITIONS_MAX = 16
CONDITION_BYTES_MAX = 96


class ReplicaHealth(Enum):
    STARTING = "starting"
    HEALTHY = "healthy"
    UNHEALTHY = "unhealthy"
    BACKING_OFF = "backing-off"
    STOPPING = "stopping"
    FAILED = "failed"


class ReplicaRemark(Enum):
    """A fact about a healthy replica that its health does not show."""

    NONE = ""
    COMPLETED = "completed"  # it has exited with 0, and is not started again
    UNCHECKED = "unchecked"  # its health command cannot be executed, and is not used
    WORKER = "worker"  # it has `kind: auto`, and does not listen


class ReplicaStage(Enum):
    """The stage of a replica that is not healthy yet, on which the scheduler bases its decisions."""

    NONE = ""
    PREPARING = "p"  # its node is fetching or building the release, and has seen no fault of the release
    WAITING_FOR_VOLUMES = "v"  # it is built, and starts as soon as it may write to its volumes
    CANNOT_START = "x"  # its node has concluded that the release cannot start


@dataclass(frozen=True, slots=True)
class ReplicaReport:
    """The status of one app replica that this node runs."""

    replica_id: str
    app: str
    release: int
    assignment_index: int
    health: ReplicaHealth
    port: int  # the loopback port that ingress forwards to; 0: none yet
    restarts: int
    detail: str  # last reason, at most 120 characters
    memory_mib: int = added(30, 0)  # its memory use, rounded up; 0 if unknown, or if it reserves a stated size
    awaits_room: bool = added(30, False)  # it is built, and starts once the replica that it replaces has ended
    remark: ReplicaRemark = added(30, ReplicaRemark.NONE)
    stage: ReplicaStage = added(30, ReplicaStage.NONE)  # read it with `scheduler.planning.model.stage_of`
    own_port: int = added(30, 0)  # the port that the app has chosen, if `port` stands in for one
    holds_data: bool = added(31, False)  # it has written data outside its volumes, so it restarts on its own files
    checked_restart: int = added(31, -1)  # `holds_data` is newer than the restart with this index; -1: nobody looks


@dataclass(frozen=True, slots=True)
class KeptFolderReport:
    """The folder of an ended replica, which the next replica of its release on this node takes over."""

    app: str
    release: int
    assignment_index: int
    is_spent: bool = False  # no replica takes it over, and its files are about to be set aside or deleted


@dataclass(frozen=True, slots=True)
class StandbyBuildReport:
    """A release that this node has prepared, or cannot prepare, because it has a standby of the app's volumes."""

    app: str
    release: int
    problem: str = ""


@dataclass(frozen=True, slots=True)
class ReplicaPressure:
    """An app replica's CPU and memory use, as coarse percentages of its declared resources. Low use is sent as 0."""

    replica_id: str
    cpu_percent: int  # above 100 when it uses CPU time that its neighbours leave
    memory_percent: int


@dataclass(frozen=True, slots=True)
class SharedFolder:
    """A folder of a node's machine that its owner lets apps mount."""

    path: str
    writable: bool
    is_present: bool = True  # false while it is missing, or a disk of it is not mounted


@RECORD.message(
    "gossip.record",
    version=6,
    upgrades={
        1: lambda fields: [*fields, []],
        2: lambda fields: [*fields, ""],
        3: lambda fields: [*fields, [], []],
        4: lambda fields: [*fields, ""],
        5: lambda fields: [*fields, "", ""],
    },
)
@dataclass(frozen=True, slots=True)
class NodeRecord:
    node_id: NodeId
    boot_counter: int  # a record from a later boot supersedes all records from earlier boots
    version: int  # increases with every change within a boot
    name: str
    mesh_addresses: tuple[str, ...]  # host:port, TCP and UDP alike
    ingress_address: str  # host:port; "" when it has no ingress
    api_address: str
    program_version: str
    feature_level: int
    cpus: float
    memory_bytes: int
    disk_free_bytes: int
    load_percent: int  # coarse: steps of 10
    takes_apps: bool
    sandbox: str  # sandbox level: "bubblewrap" | "uid" | "landlock" | "none"
    ledger_index: int  # applied, coarse
    leader: str  # the cluster state's Raft leader as this node knows it; "" when unknown
    bundles: tuple[str, ...]  # first 16 hex digits of each bundle it holds (at most 64)
    replicas: tuple[ReplicaReport, ...]
    programs: tuple[str, ...] = ()  # the well-known interpreters that its apps can run; empty: unknown
    api_url: str = ""  # the origin at which browsers reach its API; empty: unknown
    pressures: tuple[ReplicaPressure, ...] = ()  # only the replicas under pressure, the highest first
    conditions: tuple[str, ...] = ()  # problems that only this node can observe, for alerts
    why_no_services: str = ""  # why it cannot run apps with `uses`; empty: it can
    architecture: str = ""  # as images name it; empty: the node runs no containers
    why_no_containers: str = ""  # empty if it can run them, or does not know them

    expose: str = added(30, "")  # "public" if private apps are only for inside visitors; otherwise "all" or ""
    is_ingress_open: bool = added(30, False)  # to other machines, perhaps by HTTPS or a proxy; False: see its address
    shares: tuple[SharedFolder, ...] = added(30, ())
    is_dns_open: bool = added(30, False)  # a published port 53 also answers outside clients
    https_address: str = added(30, "")  # host:port; "" when it has none
    hosts: tuple[bytes, ...] = added(30, ())  # its machine's packed IP addresses, if visitors can connect to any
    kept_folders: tuple[KeptFolderReport, ...] = added(31, ())
    bundle_bitmap: bytes = added(31, b"")  # all needed bundles that it holds; see `scheduler.bundles.holdings`
    home: str = added(31, "")  # its state directory, for the advice on starting it; empty: unknown
    why_no_mount: str | None = added(31, None)  # for a replicated volume; empty if it can; None: it has not looked
    standby_builds: tuple[StandbyBuildReport, ...] = added(31, ())

    @property
    def visitor_ports(self) -> list[int]:
        """The ports of its ingress, for HTTP and HTTPS."""
        ports = (each.rpartition(":")[2] for each in (self.ingress_address, self.https_address))
        return [int(port) for port in ports if port.isdecimal()]


@dataclass(frozen=True, slots=True)
class SignedRecord:
    """A node's encoded metadata record with that node's signature, so that any other node can forward it unchanged."""

    node_id: NodeId
    boot_counter: int
    version: int
    record: bytes  # RECORD.encode(NodeRecord)
    signature: bytes  # Ed25519 over SIGNING_DOMAIN + record


Version = tuple[int, int]
"""(boot counter, version): the ordering key of one node's records."""

Sign = Callable[[bytes, bytes], bytes]
"""(domain, message) -> this node's signature."""

NO_VERSION: Version = (0, 0)


def first_version(boot_nonce: bytes) -> int:
    """Return a random first version number for a starting node's metadata record, derived from its boot nonce.

    A disk wipe resets the boot counter, so a fixed first version could give two different records the same version,
    which peers could not detect. An old record with a higher version is harmless, because peers report it.
    """
    return 1 + int.from_bytes(boot_nonce[:3], "big")


def version_of(record: SignedRecord) -> Version:
    return (record.boot_counter, record.version)


@dataclass(frozen=True, slots=True)
class StoredRecord:
    """A node's gossiped metadata record, already verified and decoded, with the time at which it arrived."""

    signed: SignedRecord
    record: NodeRecord
    heard_at: float


class RecordStore:
    """Stores every member's newest gossiped metadata record, and versions, signs and rate-limits this node's own.

    Args:
        me: This node's id. Its record is created here, never adopted from a peer.
        boot_nonce, boot_counter: Identify the current boot.
        gauge_interval_s: Minimum time between own records that differ only in gauges such as load.
        verify: (public key, domain, message, signature) -> whether the signature is valid.
    """

    def __init__(
        self,
        me: NodeId,
        boot_nonce: bytes = b"",
        *,
        boot_counter: int,
        gauge_interval_s: float,
        sign: Sign,
        verify: Callable[[bytes, bytes, bytes, bytes], bool],
    ) -> None:
        self._me = me
        self._sign = sign
        self._verify = verify
        self._gauge_interval_s = gauge_interval_s
        self._first_version = first_version(boot_nonce)
        self._version: Version = (boot_counter, 0)
        self._issued_at = -inf
        self._pending: NodeRecord | None = None
        self._due = inf
        self._stored: dict[NodeId, StoredRecord] = {}
        self.refused = 0

    def get(self, node_id: NodeId) -> StoredRecord | None:
        return self._stored.get(node_id)

    def version(self, node_id: NodeId) -> Version:
        """Return the version of a node's stored metadata record, or the constant `NO_VERSION` if none is stored."""
        stored = self._stored.get(node_id)
        return NO_VERSION if stored is None else version_of(stored.signed)

    @property
    def own_version(self) -> Version:
        """The version of this node's latest metadata record, or (boot counter, 0) if none was issued since startup."""
        return self._version

    def forget(self, node_id: NodeId) -> None:
        self._stored.pop(node_id, None)

    def publish(self, now: float, record: NodeRecord, *, min_interval_s: float = 0.0) -> None:
        """Schedule `record` to be signed and gossiped as this node's metadata, unless nothing changed.

        Args:
            min_interval_s: A longer minimum time between records that differ only in the node's own gauges.

        Raises:
            ExhaustedError: The record is too large even without its optional fields. The previous one stays in effect.
        """
        record = replace(record, node_id=self._me, boot_counter=0, version=0)
        stored = self._stored.get(self._me)
        known = self._pending or (None if stored is None else replace(stored.record, boot_counter=0, version=0))
        if record == known:
            return
        record = fit_record(record)
        only_gauges_changed = known is not None and _without_gauges(record) == _without_gauges(known)
        self._pending = record
        pause_s = max(
            self._gauge_interval_s, min_interval_s if known is not None and record.pressures == known.pressures else 0.0
        )
        self._due = min(self._due, self._issued_at + pause_s if only_gauges_changed else now)

    def next_deadline(self) -> float:
        return self._due

    def issue(self, now: float) -> SignedRecord | None:
        """Version, sign and return this node's pending metadata record if the rate limit allows; otherwise None."""
        if self._pending is None or now < self._due:
            return None
        boot_counter, last = self._version
        version = last + 1 if last else self._first_version
        self._version = (boot_counter, version)
        record = replace(self._pending, boot_counter=boot_counter, version=version)
        self._pending, self._due, self._issued_at = None, inf, now
        encoded = RECORD.encode(record)
        signature = self._sign(SIGNING_DOMAIN, encoded)
        signed = SignedRecord(self._me, boot_counter, version, encoded, signature)
        self._stored[self._me] = StoredRecord(signed, record, now)
        return signed

    def accept(self, now: float, signed: SignedRecord, public_key: bytes) -> bool:
        """Store a member's metadata record if it is valid and newer than the stored one. Return whether it was.

        A record of this node that is newer than any it has issued dates from before a disk wipe or a restore. The next
        own record then gets a higher version, because peers would otherwise ignore it.
        """
        newest = self._version if signed.node_id == self._me else self.version(signed.node_id)
        if version_of(signed) <= newest:
            return False
        record = self._checked(signed, public_key)
        if record is None:
            self.refused += 1
            return False
        if signed.node_id == self._me:
            self._version = version_of(signed)
            stored = self._stored.get(self._me)
            if self._pending is None and stored is not None:
                self._pending = replace(stored.record, boot_counter=0, version=0)
            self._due = inf if self._pending is None else now
            return False
        self._stored[signed.node_id] = StoredRecord(signed, record, now)
        return True

    def _checked(self, signed: SignedRecord, public_key: bytes) -> NodeRecord | None:
        """Verify and decode a signed metadata record. Return None if it is invalid or contradicts its envelope."""
        if not self._verify(public_key, SIGNING_DOMAIN, signed.record, signed.signature):
            return None
        try:
            record = RECORD.decode(signed.record, NodeRecord)
        except ProtocolError, UpgradeNeeded:
            return None
        inside = (record.node_id, record.boot_counter, record.version)
        return record if inside == (signed.node_id, signed.boot_counter, signed.version) else None


def fit_record(record: NodeRecord) -> NodeRecord:
    """Shorten a node's metadata record to the gossip size limit.

    The app replicas' CPU and memory figures get only the leftover space, so they displace no other field.

    Raises:
        ExhaustedError: The list of replicas alone exceeds the limit.
    """
    budget_bytes = RECORD_BYTES_MAX - 32  # boot counter and version are still to be filled in
    pressures, record = record.pressures, _shortened(replace(record, pressures=()), budget_bytes)
    while pressures and len(RECORD.encode(replace(record, pressures=pressures))) > budget_bytes:
        pressures = pressures[: len(pressures) // 2]
    return replace(record, pressures=pressures)


def _shortened(record: NodeRecord, budget_bytes: int) -> NodeRecord:
    """Fit a node's metadata record into `budget_bytes` by dropping optional fields.

    The order is: app replicas' status text, the ids of stored app bundles (peers can query for those), the kept
    folders, the list of installed interpreters, the bitmap of bundles, the problems reported for alerts, the releases
    prepared for standbys, then the replicas' stages.
    """
    for detail_length in (120, 0):
        record = replace(
            record, replicas=tuple(replace(report, detail=report.detail[:detail_length]) for report in record.replicas)
        )
        if len(RECORD.encode(record)) <= budget_bytes:
            return record
    while record.bundles:
        record = replace(record, bundles=record.bundles[: len(record.bundles) // 2])
        if len(RECORD.encode(record)) <= budget_bytes:
            return record
    if record.kept_folders:
        fewer = record.kept_folders[: len(record.kept_folders) // 2]
        return _shortened(replace(record, kept_folders=fewer), budget_bytes)
    if record.programs:
        return _shortened(replace(record, programs=()), budget_bytes)
    if record.bundle_bitmap:
        return _shortened(replace(record, bundle_bitmap=b""), budget_bytes)
    if record.conditions:
        return _shortened(replace(record, conditions=record.conditions[:-1]), budget_bytes)
    if record.standby_builds:
        return _shortened(replace(record, standby_builds=record.standby_builds[:-1]), budget_bytes)
    if any(report.stage is not ReplicaStage.NONE for report in record.replicas):
        replicas = tuple(replace(report, stage=ReplicaStage.NONE) for report in record.replicas)
        return _shortened(replace(record, replicas=replicas), budget_bytes)
    raise ExhaustedError(
        f"this node's gossip record exceeds {RECORD_BYTES_MAX} bytes",
        why=f"it runs {len(record.replicas)} replicas",
        hint="move some of them to other nodes",
        code="limit.record",
    )


def _without_gauges(record: NodeRecord) -> NodeRecord:
    """Return a node's metadata record with its gauges, such as load, zeroed for comparison.

    Changes to gauges are rate-limited; a change in any other field is published immediately.
    """
    replicas = tuple(replace(each, memory_mib=0) if each.memory_mib else each for each in record.replicas)
    return replace(record, load_percent=0, disk_free_bytes=0, ledger_index=0, pressures=(), replicas=replicas)
