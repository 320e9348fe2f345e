"""The managed PostgreSQL server's part in `down`, `nodes drain` and `nodes remove`. It is loaded only with a server."""

from __future__ import annotations

from consensus.ledger.records import Member
from daemon.api.services import Services
from daemon.postgres.progress import Say, wait_for
from mesh.errors import DeadlineError, RefusedError
from scheduler.postgres import departures

HAND_OVER_S = 90.0


async def hand_over(services: Services, say: Say) -> None:
    """Wait until the leader has moved the primary or the standby off this node, if it can."""
    me = services.identity.node_id
    try:
        await wait_for(services.postgres.node, say, lambda health: departures.stop_pending(health, me), HAND_OVER_S)
    except DeadlineError as error:
        await say(f"stopped {error.why} after {HAND_OVER_S:g} s")


def stop_warnings(services: Services) -> list[str]:
    health = services.postgres.health()
    warning = "" if health is None else departures.stop_warning(health, services.identity.node_id)
    return [warning] if warning else []


async def drain_progress(services: Services, member: Member) -> tuple[str, list[str]]:
    """Return what the server still has to do before it can do without a member, and warnings."""
    health, retired = await services.postgres.node.watch.read(), services.ledger.state.postgres.retired
    node = member.node_id
    return departures.drain_pending(health, node, retired), departures.drain_warnings(health, node, retired)


async def check_node_removal(services: Services, member: Member) -> None:
    """Raise RefusedError if the server needs a member."""
    health = await services.postgres.node.watch.read()
    if obstacle := departures.removal_obstacle(health, member.node_id, services.ledger.state.postgres.retired):
        hint = f"{obstacle[1]}; to remove it anyway, add --force {member.node_id}"
        raise RefusedError(f"PostgreSQL needs {member.name}", why=obstacle[0], hint=hint, code="member.postgres")
