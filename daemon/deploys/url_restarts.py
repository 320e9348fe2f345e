"""Restarts an app with `url_variable` when its URL changes.

Each node compares the URL in the plans of its own replicas, which outlive the daemon, with the one that it would give
a new replica. A restart replaces the replicas, and so ends the difference. The leader has no part in this.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable
from contextlib import suppress
from math import inf
from urllib.parse import urlsplit

import trio

from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import ReleaseState
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.components import AppComponents
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.deploys.views.apps import preferred_url
from mesh.errors import DamagedError, FreecloudError
from mesh.names import NodeId
from scheduler.manifest.manifest import decode_manifest
from scheduler.runtimes.messages import ReplicaPlan

logger = logging.getLogger(__name__)

SETTLE_S = 2.0
"""Changes that follow each other within this time cause one restart."""

TURN_S = 3.0
"""The nodes of an app act this far apart, so that the others see the restart of the first."""

CERTIFICATE_S = 120.0
"""The longest wait for a name's first certificate, which changes the URL again."""

RETRY_S = 5.0


def restartable(state: LedgerState, plans: Iterable[ReplicaPlan]) -> list[ReplicaPlan]:
    """Select the replicas with a URL that no rollout, restart or stop is about to replace."""

    def stays(plan: ReplicaPlan) -> bool:
        app, assignment = state.apps.get(plan.app), state.assignments.get(plan.replica_id)
        if app is None or assignment is None or assignment.index != plan.assignment_index:
            return False
        is_settled = app.state is ReleaseState.STABLE and app.current == plan.release
        is_restarting = assignment.index < state.runs.of(plan.app).restart_index
        return is_settled and not is_restarting and not state.runs.is_stopped(plan.app)

    return [plan for plan in plans if plan.url_variable and stays(plan)]


def restart_delay(state: LedgerState, app: str, me: NodeId, *, awaits_certificate: bool) -> float:
    """Return how long this node lets an app run with an outdated URL."""
    earlier = {each.node for each in state.assignments.values() if each.app == app and each.node < me}
    return (CERTIFICATE_S if awaits_certificate else SETTLE_S) + TURN_S * len(earlier)


def url_variable_of(services: AppComponents, app: str) -> str:
    """Return the variable in which an app gets its URL; "" if it has none, or if `env` or a secret sets it."""
    state = services.ledger.state
    if app not in state.apps:
        return ""
    manifest = decode_manifest(state.releases[app, state.apps[app].current].manifest)
    variable = manifest.url_variable
    if not variable or variable in dict(manifest.env) or variable in manifest.secrets:
        return ""
    with suppress(DamagedError):  # its replicas report that
        if variable in app_secrets_of(services).read(app):
            return ""
    return variable


def restart_note(services: AppComponents, app: str, url_before: str) -> str:
    """Describe what a change of its domains does to an app with `url_variable`; "" for other apps."""
    if not (variable := url_variable_of(services, app)) or services.ledger.state.runs.is_stopped(app):
        return ""
    if (url := preferred_url(services, app)) == url_before:
        return f"{app} keeps {url} in {variable}, and restarts if that URL changes"
    when = " once the certificate's order has ended" * _awaits_certificate(services, url)
    return f"{app} restarts{when}, to get its new URL in {variable}"


async def follow_urls(services: AppComponents) -> None:
    """Restart the apps whose replicas on this node have an outdated URL, until cancelled."""
    # By app, new URL, and whether that awaits a certificate. When that wait ends, the nodes take turns again.
    since: dict[tuple[str, str, bool], float] = {}
    me = services.identity.node_id
    async with services.ledger.watch() as changes:
        while True:
            now, wake_at = trio.current_time(), inf
            due = [(app, url, _awaits_certificate(services, url)) for app, url in _outdated(services)]
            since = {each: since.get(each, now) for each in due}
            for (app, url, waits), noticed_at in since.items():
                due_at = noticed_at + restart_delay(services.ledger.state, app, me, awaits_certificate=waits)
                if due_at <= now:
                    await _restart(services, app, url)
                wake_at = min(wake_at, due_at if due_at > now else now + RETRY_S)
            with trio.move_on_at(wake_at):
                await changes.receive()


def _outdated(services: AppComponents) -> set[tuple[str, str]]:
    """Return the apps that have a replica with an outdated URL on this node, each with its new URL."""
    plans = restartable(services.ledger.state, (replica.plan for replica in services.runner.replicas()))
    return {
        (plan.app, url)
        for plan in plans
        if (url := preferred_url(services, plan.app)) != plan.url and url_variable_of(services, plan.app)
    }


def _awaits_certificate(services: AppComponents, url: str) -> bool:
    return url.startswith("http:") and services.domains.is_first_order_open(urlsplit(url).hostname or "")


async def _restart(services: AppComponents, app: str, url: str) -> None:
    try:
        await services.ledger.read_barrier(deadline=change_deadline(services))
        if (app, url) in _outdated(services):
            await services.scheduler.restart(app, deadline=change_deadline(services))
            services.events.add("app.url-changed", f"restarting {app}, because its URL is now {url}")
    except FreecloudError as error:
        logger.info("cannot restart %s for its new URL yet: %s", app, error)
