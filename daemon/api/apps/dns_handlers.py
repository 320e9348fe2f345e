"""The handlers of the routes in `daemon.api.apps.dns`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

import trio

from consensus.ledger.features.domains import RetryOrder, for_domains
from consensus.ledger.ledger_facts import LEDGER_LIMITS
from daemon.api.apps.dns import ADD
from daemon.api.body import json_of
from daemon.api.operations import Call
from daemon.api.services import Services
from daemon.apps.dns.jobs import INSPECT, TAKE_OVER, run_tasks
from daemon.apps.dns.names import LAN, NAMES_MAX, NONE, PUBLIC, DnsName, Outcome, record_of
from daemon.apps.dns.publisher import ask_addresses, eligible_nodes
from daemon.apps.dns.reconciler import BATCH_MAX, RATE_LIMITED, UNAUTHORIZED, UPDATE_S
from daemon.apps.dns.selection import Candidate, lookups_of, select
from daemon.apps.dns.service import LOOKUPS_MAX
from daemon.apps.dns.settings import check_name, check_settings
from daemon.apps.dns.store import paused_notice
from daemon.base.clock import wall_ms
from daemon.cluster.leader_wait import change_deadline
from daemon.cluster.member_status import find_member, live_members
from daemon.documents import dns as documents
from mesh.errors import FreecloudError, Kind, RefusedError, UsageError, rebuild
from mesh.names import NodeId

KINDS = {UNAUTHORIZED: Kind.REFUSED, RATE_LIMITED: Kind.EXHAUSTED, "dns.unreachable": Kind.UNAVAILABLE}


async def list_names(call: Call) -> documents.DnsNames:
    return {"names": [_document(call.services, name) for name in call.services.dns.store.read().values()]}


async def add(call: Call) -> documents.DnsAdded:
    services, given, store = call.services, await json_of(call, ADD), call.services.dns.store
    keys = list(dict.fromkeys(map(check_name, given["names"])))
    if not 1 <= len(keys) <= BATCH_MAX:
        raise UsageError(f"cannot add {len(keys)} names at once", why=f"give 1 to {BATCH_MAX}")
    await services.ledger.read_barrier(deadline=change_deadline(services))
    known = store.read()
    if given.get("nodes"):
        given["nodes"] = [find_member(services, node).name for node in given["nodes"]]
    names = [check_settings(key, given, known.get(key)) for key in keys]
    _check_room(services, known, names)
    active = store.active()
    own = {key: each.published for key, each in active.items()}
    names = await _with_addresses(services, [_continued(name, active.get(name.name)) for name in names])
    found = await run_tasks(INSPECT, [(name, ()) for name in names], UPDATE_S)
    _raise_first(found, [])
    names = [replace(name, zone=found[name.name].zone, mesh_id=store.mesh_id, added_ms=wall_ms()) for name in names]
    replaced = [
        f"{name.name} {record}"
        for name in names
        for record in found[name.name].records
        if name.source != NONE or record.startswith("TXT ")
        if record not in map(record_of, (*name.published, *own.get(name.name, ())))
    ]
    if not given.get("dry_run"):
        if unconfirmed := [record for record in replaced if record not in (given.get("replace") or ())]:
            why = f"it would replace {', '.join(unconfirmed[:10])}"
            hint = "list these records in `replace`"
            raise RefusedError("cannot take over the name", why=why, hint=hint, code="dns.records-exist")
        names = await _take_over(services, names)
    shown = [_document(services, name) for name in names]
    return {"names": shown, "replaced": replaced, "dry_run": bool(given.get("dry_run"))}


async def remove(call: Call) -> documents.DnsRemoved:
    await call.services.dns.store.remove(name := check_name(call.path("name")))
    return {"name": name}


def _check_room(services: Services, known: Mapping[str, DnsName], names: Sequence[DnsName]) -> None:
    state, after = services.ledger.state, {**known, **{name.name: name for name in names}}
    for what, count, limit in (
        ("names", len(after), NAMES_MAX),
        ("different lookups", len(lookups_of(after.values())), LOOKUPS_MAX),
        ("secrets, with one for each name", len(state.secrets) + len(after) - len(known), LEDGER_LIMITS.secrets),
    ):
        if count > limit:
            raise RefusedError("cannot add the name", why=f"the limit is {limit} {what}", code="dns.too-many")


def _continued(name: DnsName, known: DnsName | None) -> DnsName:
    """Let the choice of addresses start from the published ones, as the leader's does, unless their source changes."""
    if known is None or (known.source, known.nodes, known.lookup) != (name.source, name.nodes, name.lookup):
        return name
    return replace(name, published=known.published)


async def _with_addresses(services: Services, names: Sequence[DnsName]) -> list[DnsName]:
    """Ask the live nodes, and return the names with the addresses to publish."""
    candidates: list[Candidate] = []

    async def ask(node_id: NodeId, node: str) -> None:
        if (report := await ask_addresses(services, node_id, names)) is not None:
            candidates.append(Candidate(node, report))

    if any(name.source in (PUBLIC, LAN) for name in names):
        async with trio.open_nursery() as nursery:
            for node_id, node in eligible_nodes(services).items():
                if node_id in live_members(services):
                    nursery.start_soon(ask, node_id, node)
    chosen = []
    for name in names:
        selection = select(name, candidates)
        if selection.problem:
            what = f"cannot find the addresses for {name.name}"
            raise RefusedError(what, why=selection.problem, hint=selection.hint, code="dns.no-address")
        chosen.append(replace(name, published=selection.addresses))
    return chosen


async def _take_over(services: Services, names: Sequence[DnsName]) -> list[DnsName]:
    """Write the records, and store each name for which that worked."""
    outcomes = await run_tasks(TAKE_OVER, [(name, name.published) for name in names], UPDATE_S)
    added = []
    for name in names:
        if not (outcome := outcomes[name.name]).code:
            added.append(replace(name, problem=outcome.problem, hint=outcome.hint))
            try:
                await services.dns.store.put(added[-1])
            except FreecloudError as error:
                what = f"the records of {name.name} were set, but its settings may not be stored"
                raise rebuild(error.stable_code, error.kind, what, error.what, "run the command again") from error
            services.events.add("dns.added", f"the mesh keeps the DNS records of {name.name}")
            if name.name in services.ledger.state.domains.orders:
                await services.ledger.propose(for_domains(RetryOrder(name.name)), deadline=change_deadline(services))
    _raise_first(outcomes, [name.name for name in added])
    return added


def _raise_first(outcomes: Mapping[str, Outcome], added: Sequence[str]) -> None:
    for name, outcome in outcomes.items():
        if outcome.code:
            what = f"added {', '.join(added)}, but cannot add {name}" if added else f"cannot add {name}"
            raise rebuild(outcome.code, KINDS.get(outcome.code, Kind.FAILED), what, outcome.problem, outcome.hint)


def _document(services: Services, name: DnsName) -> documents.DnsName:
    is_paused = services.dns.store.is_paused(name)
    error, _, hint = paused_notice(name.name).partition("; ") if is_paused else (name.problem, "", name.hint)
    return {
        "name": name.name,
        "provider": name.login.provider,
        "source": name.source,
        "nodes": list(name.nodes),
        "ttl_s": name.ttl_s,
        "challenge": name.challenge,
        "addresses": list(name.published),
        "state": "paused" if is_paused else "failed" if error else "ok",
        "error": error or None,
        "hint": hint or None,
    }
