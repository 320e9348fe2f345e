"""The cluster state for services: the containers that `freecloud nodes add` creates at providers to run nodes.

A record is written before its service is created and dropped after the service is deleted, so it outlives the node's
membership. The node is admitted once the provider has returned its URL. Each attempt at creating the service has a new
node key, because the private key exists only in the service's environment variables.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from types import MappingProxyType

from consensus.ledger.apply_members import tombstone_name
from consensus.ledger.features.hosted import HostedState
from consensus.ledger.ledger_entries import Done, ForPart, Refused, Result
from consensus.ledger.ledger_facts import Context, Facts, done, missing, refused
from consensus.ledger.records import HostedNode, Labels, Member
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, Kind, ProtocolError
from mesh.names import NodeId
from mesh.versioned import Codec, Limits

PART = "services"

SERVICES_LEVEL = 16
"""The first feature level that supports services at providers."""

SERVICES_MAX = 256
ENTRY_BYTES_MAX = 32 * 1024

LEASE_MS = 5 * 60 * 1000
"""After a node starts to create or delete a service, other nodes leave that service alone for this long."""

SERVICES = Codec(Limits(total_bytes_max=2 * SERVICES_MAX * ENTRY_BYTES_MAX))


@dataclass(frozen=True, slots=True)
class NodeSource:
    """The code that a hosting provider runs for a node: a container image, or a repository and a branch or commit.

    All fields are empty if the code was uploaded.
    """

    image: str = ""
    repo: str = ""
    ref: str = ""


@dataclass(frozen=True, slots=True)
class ServiceRecord:
    service_name: str  # its name at the provider, which never changes
    name: str  # the node's name
    provider: str
    workspace: str  # the id of the workspace that has the service
    owner: str  # the account and the workspace's name, for display
    node_id: NodeId  # of the newest key; a member has it only after `AdmitService`
    certificate: bytes
    listed: tuple[NodeId, ...]
    source: NodeSource
    is_source_given: bool = False  # by the user, and not a default
    is_name_given: bool = False
    region: str = ""
    plan: str = ""
    zone: str = ""
    labels: Labels = ()
    sleeps: bool = False
    service_id: str = ""  # "" until the provider has confirmed the service
    url: str = ""
    is_deleting: bool = False
    revision: int = 0  # the index of the entry that last changed this record
    changed_ms: int = 0
    leased_to: str = ""  # the id of the node that began to create or delete the service at `changed_ms`


@SERVICES.message("services.reserve")
@dataclass(frozen=True, slots=True)
class ReserveService:
    """The Raft entry that records an attempt to create a node's service (container) at a hosting provider.

    `record.revision` must match the stored record's, or be 0 for a new service.
    """

    record: ServiceRecord


@SERVICES.message("services.admit")
@dataclass(frozen=True, slots=True)
class AdmitService:
    """The Raft entry that adds a node to the cluster once its hosting provider has created its container.

    Only the node key of the newest creation attempt is accepted. The result is the node's name.
    """

    service_name: str
    member: Member
    hosted: HostedNode


@SERVICES.message("services.begin-delete")
@dataclass(frozen=True, slots=True)
class BeginDelete:
    """The Raft entry that marks a node's service (container) at a hosting provider as about to be deleted.

    The node must not be a cluster member. An unfinished attempt to create the service is voided.
    """

    service_name: str


@SERVICES.message("services.forget")
@dataclass(frozen=True, slots=True)
class ForgetService:
    """The Raft entry that drops the record of a service deleted at a hosting provider, unless it is being recreated."""

    service_name: str


@SERVICES.message("services.remember-source")
@dataclass(frozen=True, slots=True)
class RememberSource:
    source: NodeSource


@SERVICES.message("services.snapshot")
@dataclass(frozen=True, slots=True)
class ServicesSnapshot:
    records: tuple[ServiceRecord, ...] = ()
    sources: tuple[NodeSource, ...] = ()


ServiceChange = ReserveService | AdmitService | BeginDelete | ForgetService | RememberSource


def for_services(change: ServiceChange) -> ForPart:
    """Wrap a change about a node's service at a hosting provider in an entry for the cluster state's Raft log."""
    return ForPart(PART, SERVICES.encode(change))


class ServicesState:
    """The sub-state-machine for services at hosting providers; see `consensus.fsm.parts.Part`."""

    name = PART

    def __init__(self, facts: Callable[[], Facts], hosted: HostedState) -> None:
        self._facts = facts
        self._hosted = hosted
        self._records: dict[str, ServiceRecord] = {}
        self.records: Mapping[str, ServiceRecord] = MappingProxyType(self._records)
        """Service records, by the service's name at its provider."""
        self.sources: tuple[NodeSource, ...] = ()
        """The last image and the last repository that a user chose, the newer one first."""

    def of_node(self, node_id: NodeId) -> ServiceRecord | None:
        return next((record for record in self._records.values() if record.node_id == node_id), None)

    def run(self, payload: bytes, context: Context) -> Result:
        if self._facts().founded.feature_level < SERVICES_LEVEL:
            return refused("upgrade-needed", "this mesh cannot have services yet", hint="upgrade all nodes")
        if len(payload) > ENTRY_BYTES_MAX:
            return refused("limit.services", f"the settings of a service are limited to {ENTRY_BYTES_MAX} bytes")
        try:
            change: object = SERVICES.decode(payload)
        except ProtocolError as error:
            return refused("unreadable", "this entry about services cannot be read", str(error))
        match change:
            case ReserveService(record=record):
                return self._reserve(record, context)
            case AdmitService():
                return self._admit(change, context)
            case BeginDelete(service_name=service_name):
                return self._begin_delete(service_name, context)
            case ForgetService(service_name=service_name):
                if (known := self._records.get(service_name)) and not known.is_deleting:
                    return _changed(known)
                self._records.pop(service_name, None)
                return done()
            case RememberSource(source=source):
                self.sources = (source, *(each for each in self.sources if bool(each.image) != bool(source.image)))
                return done()
        return refused("unreadable", f"{type(change).__name__} is not an entry about services")

    def _reserve(self, record: ServiceRecord, context: Context) -> Result:
        facts, known = self._facts(), self._records.get(record.service_name)
        if not (proposer := facts.members[context.proposer]).may_invite:
            return refused("invite.issuer", f"{proposer.name} may not add nodes")
        if len(facts.members) >= facts.limits.members:
            return refused("limit.members", f"the mesh has {facts.limits.members} members")
        if known is None and len(self._records) >= SERVICES_MAX:
            return refused("limit.services", f"the mesh has {SERVICES_MAX} services at providers")
        if record.revision != (known.revision if known else 0):
            return _changed(record)
        if known is None and record.name in self._names_in_use():
            return _conflict("hosted.exists", f"a node named {record.name} already exists", "choose another --name")
        if known is not None:
            if (known.provider, known.name) != (record.provider, record.name):
                return _changed(known)
            if refusal := self._in_use(known, context):
                return refusal
            record = replace(record, service_id=known.service_id, url=known.url)
        self._put(replace(record, is_deleting=False, leased_to=context.proposer), context)
        return done()

    def _admit(self, change: AdmitService, context: Context) -> Result:
        facts, record = self._facts(), self._records.get(change.service_name)
        if record is None or record.is_deleting:
            return missing(f"the node of service {change.service_name} was removed while it was being added")
        if record.node_id != change.member.node_id:
            return _changed(record)
        if member := facts.active(record.node_id):
            return done(member.name)
        if refusal := self._hosted.refusal(change.member, change.hosted, context):
            return refusal
        for other in [each for each in facts.members.values() if each.name == record.name]:
            if facts.active(other.node_id) is None:  # so that a second attempt keeps the name of the first
                facts.members[other.node_id] = replace(other, name=tombstone_name(other))
        result = self._hosted.admit(replace(change.member, name=record.name), change.hosted, context)
        assert isinstance(result, Done)
        service_id, url = change.hosted.service_id, change.hosted.url
        self._put(replace(record, name=result.detail, service_id=service_id, url=url, leased_to=""), context)
        return result

    def _begin_delete(self, service_name: str, context: Context) -> Result:
        record = self._records.get(service_name)
        if record is None:
            return missing(f"no service {service_name}")
        if refusal := self._in_use(record, context):
            return refusal
        self._put(replace(record, is_deleting=True, leased_to=context.proposer), context)
        return done()

    def _in_use(self, record: ServiceRecord, context: Context) -> Result | None:
        """Return a refusal if a container at a hosting provider is in use and must not be changed; otherwise None.

        It is in use while its node is a cluster member, or while another node is creating or deleting it.
        """
        facts = self._facts()
        if facts.active(record.node_id):
            return _changed(record)
        holder, left_ms = facts.active(NodeId(record.leased_to)), record.changed_ms + LEASE_MS - context.time_ms
        if holder is None or holder.node_id == context.proposer or not 0 < left_ms <= 2 * LEASE_MS:
            return None
        what = f"{record.name} is being {'removed' if record.is_deleting else 'added'} through {holder.name}"
        return _conflict("service.busy", what, f"run the command on that node, or again in {left_ms // 1000 + 1} s")

    def _names_in_use(self) -> set[str]:
        facts = self._facts()
        members = {member.name for member in facts.members.values() if facts.active(member.node_id)}
        return members | {record.name for record in self._records.values()}

    def _put(self, record: ServiceRecord, context: Context) -> None:
        self._records[record.service_name] = replace(record, revision=context.index, changed_ms=context.time_ms)

    def snapshot(self, at: int) -> bytes:
        records = tuple(record for _, record in sorted(self._records.items()))
        return SERVICES.encode(ServicesSnapshot(records, self.sources)) if records or self.sources else b""

    def check(self, payload: bytes) -> None:
        _read(payload)

    def restore(self, payload: bytes) -> None:
        snapshot = _read(payload)
        self._records.clear()
        self._records.update((record.service_name, record) for record in snapshot.records)
        self.sources = snapshot.sources


def _conflict(code: str, what: str, hint: str) -> Refused:
    return Refused(code, Kind.CONFLICT.value, what, "", hint)


def _changed(record: ServiceRecord) -> Refused:
    return _conflict("service.busy", f"another command changed {record.name} meanwhile", "run this command again")


def _read(payload: bytes) -> ServicesSnapshot:
    try:
        return SERVICES.decode(payload, ServicesSnapshot) if payload else ServicesSnapshot()
    except ProtocolError as error:
        raise DamagedError("invalid snapshot of the services at providers", why=str(error)) from error
