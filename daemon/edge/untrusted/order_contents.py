"""Derives from the cluster state which apps an untrusted node is to run and serve (its orders).

It does no I/O, and gives the same result on every trusted node.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace

from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import Assignment, MemberStatus
from daemon.apps.domains.ownership import is_public, public_names, wildcard_suffixes
from daemon.edge.untrusted.orders import Orders, PublicApp
from mesh.added_fields import at_level
from mesh.errors import DamagedError
from mesh.levels import MINIMUM_LEVEL
from mesh.names import NodeId
from scheduler.agent.assignments import plan_in
from scheduler.ingress.guarded_apps import guards_in_force
from scheduler.manifest.app_secrets import is_batch
from scheduler.manifest.domain_names import is_plain_host, split_domain
from scheduler.manifest.manifest import (
    DIRECT,
    ENGINE,
    Http,
    Manifest,
    decode_manifest,
)
from scheduler.planning.eviction import has_only_failed
from scheduler.planning.handover import must_wait
from scheduler.planning.trust import may_run
from scheduler.shared_databases import bound_database


def permitted_replicas(state: LedgerState, node_id: NodeId) -> Iterator[tuple[Assignment, Manifest]]:
    """Yield the replicas that are assigned to a member and whose own release allows that member."""
    member = state.members.get(node_id)
    if member is None or member.status is MemberStatus.REMOVED:
        return
    own = [each for each in state.assignments.values() if each.node == node_id]
    for assignment in sorted(own, key=lambda each: each.index):
        if (release := state.releases.get((assignment.app, assignment.release))) is not None:
            manifest = decode_manifest(release.manifest)
            if may_run(manifest, member, node_id in state.hosted):
                yield assignment, manifest


def orders_for(state: LedgerState, node_id: NodeId, decrypt: Callable[[str], bytes]) -> Orders:
    """Return a node's orders. A secret that is not set or is damaged is left out, so only its replicas fail.

    Raises:
        MissingError: This node has no key for one of the secrets yet.
    """
    plans, private, bound = [], [], {}
    guarded = guards_in_force(state)  # their visitors must pass a trusted node
    for assignment, manifest in permitted_replicas(state, node_id):
        plan = plan_in(state, assignment)
        if not must_wait(state, assignment, ()):  # the node has no other way to learn that it may start
            plan = replace(plan, replaces="")
        if not (manifest.hosted and node_id in state.hosted):
            plan = replace(plan, secrets=())
        elif database := bound_database(state, plan.secrets):  # the node knows it as an engine
            plan = replace(plan, secrets=(*plan.secrets, ENGINE + database))
            bound[ENGINE + database] = database.encode()
        plans.append(plan)
        if not manifest.public or plan.app in guarded:
            private.append(assignment.replica_id)
    secrets = sorted(each for each in bound.items() if each[0] not in state.secrets)
    secrets += _named_secrets(state, {name for plan in plans for name in plan.secrets}, decrypt)
    public = _public_apps(state)
    known = sorted({*(app.name for app in public), *(plan.app for plan in plans)} & state.apps.keys() - guarded.keys())
    autoscaled = tuple(
        app for app in known if _current_manifest(state, app).autoscale and not state.runs.is_stopped(app)
    )
    settings = {app.name: _current_manifest(state, app.name).ingress_http for app in public}
    http = tuple((name, each) for name, each in settings.items() if each != Http())
    failed = tuple(sorted({plan.app for plan in plans if has_only_failed(state.apps[plan.app])}))
    suffixes = tuple(wildcard_suffixes(state))
    orders = Orders(tuple(plans), tuple(secrets), public, suffixes, tuple(private), autoscaled, failed, http)
    member = state.members.get(node_id)  # an untrusted node may stay below the mesh's level
    return at_level(orders, max(MINIMUM_LEVEL, member.feature_level) if member else MINIMUM_LEVEL)


def _named_secrets(state: LedgerState, names: set[str], decrypt: Callable[[str], bytes]) -> Iterator[tuple[str, bytes]]:
    for name in sorted(names):
        with suppress(DamagedError):
            if name.startswith(DIRECT):
                yield name, _direct_access(state, name, decrypt)
            elif name in state.secrets or is_batch(name):
                yield name, decrypt(name)


def _direct_access(state: LedgerState, name: str, decrypt: Callable[[str], bytes]) -> bytes:
    """Return the variables for an attached server as JSON. Without an admin's permission, return b"" for the tunnel."""
    from daemon.sql.direct_variables import direct_variables
    from query.attached.address import parse_url

    if name not in state.secrets or (url_secret := decrypt(name).decode()) not in state.secrets:
        return b""
    return json.dumps(direct_variables(parse_url(decrypt(url_secret).decode()))).encode()


def _current_manifest(state: LedgerState, app: str) -> Manifest:
    return decode_manifest(state.releases[app, state.apps[app].current].manifest)


def _public_apps(state: LedgerState) -> tuple[PublicApp, ...]:
    domains: dict[str, list[str]] = {name: [] for name in sorted(state.apps) if is_public(state, name)}
    names = public_names(state) if domains else {}
    shared = {split_domain(name)[0] for name in names if not is_plain_host(name)}  # only trusted nodes route these
    for domain, owner in sorted(names.items()):
        if owner in domains and split_domain(domain)[0] not in shared:
            domains[owner].append(domain)
    return tuple(PublicApp(name, tuple(names)) for name, names in domains.items())
