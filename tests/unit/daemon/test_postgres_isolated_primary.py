"""When a PostgreSQL primary stops itself. The Raft node and the server are doubles, and the clock is virtual."""

from types import SimpleNamespace

import pytest
import trio

from daemon.postgres.isolation import wait_for_isolation
from mesh.errors import UnavailableError

pytestmark = pytest.mark.autojump


async def answers():
    await trio.sleep(0.1)


async def fails():
    raise UnavailableError("no answer")


async def stop_reason(*, leader=fails, standby=fails, age_s=60, is_full=False, voters=3, is_primary=True):
    """Return why the member stops within a minute, or None if it keeps running."""
    configuration = SimpleNamespace(all_voters=lambda: range(voters))
    ledger = SimpleNamespace(configuration=configuration, is_full=is_full, age=lambda: age_s)
    server = SimpleNamespace(standby=standby and "n2")
    context = SimpleNamespace(core=SimpleNamespace(ledger=ledger), server=server, patience=1, read_barrier=leader)
    running = SimpleNamespace(is_serving=is_primary, barriers=SimpleNamespace(wait=standby))
    with trio.move_on_after(60):
        return await wait_for_isolation(context, running)
    return None


@pytest.mark.parametrize("unreachable", [fails, trio.sleep_forever])
async def test_a_primary_that_reaches_nobody_stops(unreachable):
    assert "neither a quorum nor the standby" in await stop_reason(leader=unreachable, standby=unreachable)


async def test_a_standby_does_not_keep_a_primary_with_a_full_disk_running():
    assert "disk is too full" in await stop_reason(is_full=True, standby=answers, age_s=0)


@pytest.mark.parametrize(
    "facts",
    [
        {"age_s": 0},
        {"leader": answers, "standby": trio.sleep_forever},
        {"leader": answers, "is_full": True},
        {"standby": answers},
        {"standby": None},
        {"voters": 2},
        {"is_primary": False},
    ],
)
async def test_a_member_that_cannot_have_been_replaced_keeps_running(facts):
    assert await stop_reason(**facts) is None
