"""The operations that give data up: a forced recovery, and deleting kept copies or the whole server."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Sequence
from dataclasses import replace

import trio

from consensus.ledger.features.postgres_records import DiscardCopies, ForceRecovery, RemoveServer
from consensus.ledger.features.replica_sets import Keep
from consensus.ledger.ledger_entries import RemoveSecret
from daemon.base.clock import deadline_in
from daemon.cluster.member_status import live_members
from daemon.documents.postgres import PostgresDestroyed, PostgresDiscarded
from daemon.postgres.archive_rescue import check_target
from daemon.postgres.context import LEDGER_S, STATUS_HINT
from daemon.postgres.inspection import inspect_all
from daemon.postgres.node import PostgresNode
from daemon.postgres.progress import Say, Work, until_confirmed, wait_for
from daemon.postgres.status import describe_kept
from mesh.errors import FailedError, MissingError, RefusedError
from mesh.names import NodeId
from scheduler.postgres.health import Health
from scheduler.postgres.recovery import Source, from_archive, is_hopeless, sources, why_not_needed


async def prepare_recovery(
    node: PostgresNode, on: NodeId | None, *, accept_loss: bool, check: Callable[[Source], None] = lambda source: None
) -> Work:
    """Check that the server needs a recovery, and choose its data: the best that there is, or the best on one node.

    Args:
        check: Raises if the user has not agreed to the choice.
    """
    context, health = node.context, await node.watch.read()
    server = health.server
    if why := why_not_needed(health, has_choice=on is not None):
        raise RefusedError("a recovery is not needed", why=why, hint=STATUS_HINT, code="postgres.not-needed")
    source = await choose_source(node, health, on)
    check(source)
    if not accept_loss:
        raise RefusedError(
            f"{health.problems()[0].summary}. A recovery would continue from {source.what}",
            why=source.loss,
            hint="if you cannot bring the missing node back, add --accept-loss; the other copies are kept",
            code="postgres.accept-loss",
        )
    problem = health.report(source.member).problem

    def until_serving(now: Health) -> str:
        report = now.report(now.server.primary)
        if report.problem not in ("", problem) and not now.is_up(now.server.primary):
            raise FailedError(f"cannot start from {source.what}", why=report.problem, hint=STATUS_HINT)
        return until_confirmed(now)

    async def work(say: Say) -> list[str]:
        await context.propose(ForceRecovery(server.id, server.revision, source.member, source.origin))
        context.core.events.add("postgres.recovered", f"a user forced PostgreSQL to continue from {source.what}")
        after = await wait_for(node, say, until_serving)
        kept = any(each.keep is Keep.ALWAYS for each in context.core.ledger.state.postgres.retired)
        notices = [source.loss, after.guarantee(), *[f"the other copies are kept; {STATUS_HINT}"] * kept]
        return [f"PostgreSQL continues from {source.what}", *notices]

    return work


async def choose_source(node: PostgresNode, health: Health, on: NodeId | None) -> Source:
    """Choose the data for a recovery. Raises RefusedError if there is none, or no node can run it."""
    context, server = node.context, health.server
    retired = context.core.ledger.state.postgres.retired
    nodes = {each.node for each in server.members} | {each.node for each in retired}
    found = await inspect_all(context, node.watch.reachable(nodes))
    on_disk = {copy for each in found.values() for copy in each.copies}
    ends = {copy: (timeline, position) for each in found.values() for copy, timeline, position in each.wal_ends}
    usable = [each for each in sources(health, retired, on_disk, ends) if not is_hopeless(health, each)]
    for source in usable:
        if on in (None, source.member.node):
            is_behind = source != usable[0] and ends.get(source.member.id) != ends.get(usable[0].member.id)
            return replace(source, loss=f"{source.loss}; the better copy is {usable[0].what}") if is_behind else source
    members = context.core.ledger.state.members
    able = sorted(each for each in live_members(context.core) if members[each].is_always_on)
    target = on or (able[0] if able and context.me not in able else context.me)
    return from_archive(secrets.token_hex(8), target, context.name_of(target), await check_target(context, target))


async def discard_copies(node: PostgresNode, ids: Sequence[str]) -> PostgresDiscarded:
    """Let their nodes delete these kept copies."""
    kept = {each.id: each for each in node.context.core.ledger.state.postgres.retired if each.is_kept}
    if unknown := [each for each in ids if each not in kept]:
        raise MissingError(f"no kept copy has the id {unknown[0][:40]!r}", hint=STATUS_HINT)
    copies = await describe_kept(node, [copy for each, copy in kept.items() if each in ids])
    await node.context.propose(DiscardCopies(tuple(each["id"] for each in copies)))
    return {"copies": copies}


async def destroy_server(node: PostgresNode) -> PostgresDestroyed:
    """Delete a server that has no databases, with its copies, its archive and its password."""
    context, server = node.context, node.context.require_server()
    if names := sorted(context.core.ledger.state.postgres.databases):
        raise RefusedError(
            "cannot destroy the PostgreSQL server",
            why=f"it has the database{'s' * (len(names) > 1)} {', '.join(names[:10])}{' …' * (len(names) > 10)}",
            hint="drop them first with `freecloud db postgres drop NAME`",
            code="postgres.not-empty",
        )
    with trio.CancelScope(shield=True):
        await context.propose(RemoveServer(server.id))
        await context.core.ledger.propose(RemoveSecret(server.secret), deadline=deadline_in(LEDGER_S))
    context.core.events.add("postgres.destroyed", "destroyed the PostgreSQL server")
    return {"version": server.version, "nodes": [context.name_of(each.node) for each in server.members]}
