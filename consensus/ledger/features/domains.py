"""The cluster state for public names: domains, each node's HTTPS settings, and certificate orders.

Certificates and their keys are stored elsewhere, as secrets that the leader re-encrypts when the data key is rotated.
An order lasts from the first attempt to get a certificate until one succeeds, so a new leader continues its back-off.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from types import MappingProxyType

from consensus.ledger.ledger_entries import ForPart, Result
from consensus.ledger.ledger_facts import Context, conflict, done, refused
from mesh.added_fields import added
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, ProtocolError
from mesh.names import NodeId
from mesh.versioned import Codec, Limits

PART = "domains"

DOMAINS_MAX = 1_000
ORDERS_MAX = 1_000
ATTEMPTS_KEPT = 100
"""The start times of this many attempts are kept, for the limit on attempts per hour."""

RATE_LIMITED = "rateLimited"
"""The ACME problem type (RFC 8555, section 6.7) whose waiting time is never cut short."""

DOMAINS = Codec(Limits(total_bytes_max=1 << 29))


@dataclass(frozen=True, slots=True)
class Domain:
    name: str  # it may have a wildcard and a path
    app: str  # "" for a redirect, for webhooks or for the dashboard
    by_command: bool  # added with `domains add`, so it stays when the app's manifest does not list it
    index: int  # of the entry that last changed it
    redirect: str = added(30, "")  # the host, and perhaps the path, that its visitors are sent to
    is_hooks: bool = added(30, False)  # it receives Git webhooks
    is_dashboard: bool = added(30, False)  # it serves the dashboard and the API
    is_inside: bool = added(30, False)  # the dashboard is only for inside visitors
    is_reserved: bool = added(31, False)  # it has served the dashboard, so an app there could ask for passwords

    @property
    def use(self) -> str:
        """The words that follow the domain's name in a message about its owner."""
        if self.app:
            return f"belongs to app {self.app}"
        if self.is_reserved:
            return "is reserved, because it has served the dashboard"
        if self.is_dashboard:
            return "serves the dashboard" + (" to inside visitors" if self.is_inside else "")
        return "receives Git webhooks" if self.is_hooks else f"redirects to {self.redirect}"


@dataclass(frozen=True, slots=True)
class NodeSettings:
    """One node's domain suffix, ingress address, HTTPS port and ACME settings, shared with the whole cluster."""

    suffix: str = ""
    ingress: str = ""  # HOST:PORT
    https_port: int = 0  # 0: HTTPS is off
    directory: str = ""  # "": the default certificate authority
    email: str = ""
    ca_bundle: str = ""  # PEM


@dataclass(frozen=True, slots=True)
class NodeRecord:
    node_id: NodeId
    settings: NodeSettings
    index: int


@dataclass(frozen=True, slots=True)
class Order:
    """The retry and challenge state of the ACME attempts to get the next TLS certificate for one domain name."""

    name: str
    index: int  # of the entry that began the latest attempt
    directory: str
    attempts: int
    next_ms: int  # no attempt begins earlier
    running: bool  # the latest attempt has reported no failure
    token: str = ""  # its HTTP-01 challenge
    answer: str = ""
    problem: str = ""  # the type of the last failure
    detail: str = ""


@DOMAINS.message("domains.add")
@dataclass(frozen=True, slots=True)
class AddDomain:
    name: str
    app: str
    by_command: bool
    redirect: str = added(30, "")  # as in `Domain`
    is_hooks: bool = added(30, False)
    is_dashboard: bool = added(30, False)
    is_inside: bool = added(30, False)
    is_reserved: bool = added(31, False)


def purpose_of(domain: Domain | AddDomain) -> tuple[str, bool, bool, bool, bool]:
    """Return the fields that say what a domain without an app does."""
    return domain.redirect, domain.is_hooks, domain.is_dashboard, domain.is_inside, domain.is_reserved


@DOMAINS.message("domains.drop")
@dataclass(frozen=True, slots=True)
class DropDomain:
    name: str
    index: int  # refused if the domain has changed since


@DOMAINS.message("domains.set-node")
@dataclass(frozen=True, slots=True)
class SetNode:
    """The Raft entry that replaces a node's domain and HTTPS settings.

    Failed certificate orders are retried immediately, in case this fixes them.
    """

    node_id: NodeId
    settings: NodeSettings


@DOMAINS.message("domains.begin-attempt")
@dataclass(frozen=True, slots=True)
class BeginAttempt:
    """The Raft entry that reserves an attempt to get a TLS certificate, before the authority is contacted.

    The entry's index identifies the attempt.
    """

    name: str
    after: int  # the previous attempt, or 0; refused if another one has begun since
    directory: str
    wait_ms: int  # until the next attempt, if this one never reports


@DOMAINS.message("domains.set-challenge")
@dataclass(frozen=True, slots=True)
class SetChallenge:
    name: str
    attempt: int
    token: str
    answer: str


@DOMAINS.message("domains.fail-attempt")
@dataclass(frozen=True, slots=True)
class FailAttempt:
    name: str
    attempt: int
    problem: str
    detail: str
    wait_ms: int


@DOMAINS.message("domains.retry-order")
@dataclass(frozen=True, slots=True)
class RetryOrder:
    name: str


@DOMAINS.message("domains.drop-order")
@dataclass(frozen=True, slots=True)
class DropOrder:
    name: str
    attempt: int


Change = AddDomain | DropDomain | SetNode | BeginAttempt | SetChallenge | FailAttempt | RetryOrder | DropOrder


@DOMAINS.message("domains.snapshot")
@dataclass(frozen=True, slots=True)
class DomainsSnapshot:
    domains: tuple[Domain, ...] = ()
    nodes: tuple[NodeRecord, ...] = ()
    orders: tuple[Order, ...] = ()
    attempts_ms: tuple[int, ...] = ()


def for_domains(change: Change) -> ForPart:
    """Wrap a change to domains, HTTPS settings or certificate orders in an entry for the cluster state's Raft log."""
    return ForPart(PART, DOMAINS.encode(change))


class DomainsState:
    """The sub-state-machine for domains and certificate orders; see `consensus.fsm.parts.Part`."""

    name = PART

    def __init__(self) -> None:
        self._domains: dict[str, Domain] = {}
        self._nodes: dict[NodeId, NodeRecord] = {}
        self._orders: dict[str, Order] = {}
        self.records: Mapping[str, Domain] = MappingProxyType(self._domains)
        self.nodes: Mapping[NodeId, NodeRecord] = MappingProxyType(self._nodes)
        self.orders: Mapping[str, Order] = MappingProxyType(self._orders)
        self.attempts_ms: tuple[int, ...] = ()
        """When the latest attempts began, oldest first."""

    def run(self, payload: bytes, context: Context) -> Result:
        try:
            change: object = DOMAINS.decode(payload)
        except ProtocolError as error:
            return refused("unreadable", "this entry about domains cannot be read", str(error))
        match change:
            case AddDomain():
                return self._add(change, context)
            case DropDomain(name=name, index=index):
                if name in self._domains and self._domains[name].index != index:
                    return conflict(f"cannot remove domain {name}", "it was changed at the same time")
                self._domains.pop(name, None)
                return done()
            case SetNode():
                return self._set_node(change, context)
            case BeginAttempt():
                return self._begin(change, context)
            case SetChallenge() | FailAttempt() | DropOrder():
                return self._report(change, context)
            case RetryOrder(name=name):
                self._retry(name)
                return done()
        return refused("unreadable", f"{type(change).__name__} is not an entry about domains")

    def _add(self, change: AddDomain, context: Context) -> Result:
        known = self._domains.get(change.name)
        wanted = Domain(change.name, change.app, change.by_command, context.index, *purpose_of(change))
        if known is not None and (
            (known.is_dashboard and wanted.is_reserved) or (known.is_reserved and wanted.is_dashboard)
        ):
            self._domains[change.name] = wanted
            return done()
        if known is not None and (known.app, purpose_of(known)) != (wanted.app, purpose_of(wanted)):
            return refused("domain.taken", f"domain {change.name} {known.use}")
        if known is None and len(self._domains) >= DOMAINS_MAX:
            return refused("limit.domains", f"cannot add domain {change.name}", f"the limit is {DOMAINS_MAX} domains")
        if known is None or (change.by_command and not known.by_command):
            self._domains[change.name] = wanted
        return done()

    def transfer(self, app: str, successor: str, index: int) -> None:
        for record in [each for each in self._domains.values() if each.app == app]:
            self._domains[record.name] = replace(record, app=successor, index=index)

    def _set_node(self, change: SetNode, context: Context) -> Result:
        if change.settings == NodeSettings():
            self._nodes.pop(change.node_id, None)
            return done()
        self._nodes[change.node_id] = NodeRecord(change.node_id, change.settings, context.index)
        for name in self._orders:
            self._retry(name)
        return done()

    def _begin(self, change: BeginAttempt, context: Context) -> Result:
        last = self._orders.get(change.name)
        if change.after != (last.index if last else 0):
            return conflict(f"cannot order a certificate for {change.name}", "another attempt has begun")
        if last is None and len(self._orders) >= ORDERS_MAX:
            why = f"the limit is {ORDERS_MAX} open orders"
            return refused("limit.certificates", f"cannot order a certificate for {change.name}", why)
        order = Order(change.name, context.index, change.directory, 1, context.time_ms + change.wait_ms, running=True)
        if last is not None and last.directory == change.directory:
            order = replace(order, attempts=last.attempts + 1, problem=last.problem, detail=last.detail)
        self._orders[change.name] = order
        self.attempts_ms = (*self.attempts_ms, context.time_ms)[-ATTEMPTS_KEPT:]
        return done()

    def _report(self, change: SetChallenge | FailAttempt | DropOrder, context: Context) -> Result:
        order = self._orders.get(change.name)
        if order is None or order.index != change.attempt:
            return conflict(f"cannot update the certificate order for {change.name}", "it was replaced or removed")
        match change:
            case SetChallenge(token=token, answer=answer):
                self._orders[order.name] = replace(order, token=token, answer=answer)
            case FailAttempt(problem=problem, detail=detail, wait_ms=wait_ms):
                ended = replace(order, running=False, token="", answer="", next_ms=context.time_ms + wait_ms)
                self._orders[order.name] = replace(ended, problem=problem, detail=detail)
            case DropOrder():
                del self._orders[order.name]
        return done()

    def _retry(self, name: str) -> None:
        order = self._orders.get(name)
        if order is not None and not order.running and order.problem != RATE_LIMITED:
            self._orders[name] = replace(order, next_ms=0)

    def snapshot(self, at: int = 0) -> bytes:
        state = DomainsSnapshot(
            tuple(record for _, record in sorted(self._domains.items())),
            tuple(record for _, record in sorted(self._nodes.items())),
            tuple(record for _, record in sorted(self._orders.items())),
            self.attempts_ms,
        )
        return b"" if state == DomainsSnapshot() else DOMAINS.encode(state)

    def check(self, payload: bytes) -> None:
        _read(payload)

    def restore(self, payload: bytes) -> None:
        state = _read(payload)
        for table in (self._domains, self._nodes, self._orders):
            table.clear()
        self._domains.update({record.name: record for record in state.domains})
        self._nodes.update({record.node_id: record for record in state.nodes})
        self._orders.update({record.name: record for record in state.orders})
        self.attempts_ms = state.attempts_ms


def _read(payload: bytes) -> DomainsSnapshot:
    try:
        return DOMAINS.decode(payload, DomainsSnapshot) if payload else DomainsSnapshot()
    except ProtocolError as error:
        raise DamagedError("invalid snapshot of the domains", why=str(error)) from error
