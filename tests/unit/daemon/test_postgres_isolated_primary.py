"""When a PostgreSQL primary stops itself. The Raft node and the server are doubles, and the clock is virtual."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
import trio

from consensus.raft.messages import configuration_of
from daemon.postgres.isolation import wait_for_isolation
from daemon.replication.polling import POLL_EVERY_S
from mesh.errors import UnavailableError
from scheduler.replication.failover import PRIMARY_SILENT_S

pytestmark = pytest.mark.autojump


async def answers():
    await trio.sleep(0.1)


async def fails():
    raise UnavailableError("no answer")


async def stop_reason(
    *,
    leader=fails,
    standby=fails,
    spare="n3",
    age_s=60,
    is_full=False,
    hangs=False,
    voters=3,
    is_primary=True,
    main=None,
):
    """Return why the member stops before the leader would replace it, or None if it keeps running."""
    configuration = configuration_of(frozenset(f"n{number + 1}" for number in range(voters)))
    ledger = SimpleNamespace(
        configuration=replace(configuration, main=main), pair=main, is_full=is_full, age=lambda: age_s
    )
    server = SimpleNamespace(primary=SimpleNamespace(node="n1"), replicas=("n2",) if standby else (), spare=spare)
    context = SimpleNamespace(core=SimpleNamespace(ledger=ledger), server=server, patience=1, read_barrier=leader)
    running = SimpleNamespace(is_serving=is_primary, barriers=SimpleNamespace(wait=standby))
    running.probe = SimpleNamespace(latest=SimpleNamespace(has_failed=hangs))
    with trio.move_on_after(PRIMARY_SILENT_S - POLL_EVERY_S / 2):
        return await wait_for_isolation(context, running)
    return None


@pytest.mark.parametrize("unreachable", [fails, trio.sleep_forever])
async def test_a_primary_that_reaches_nobody_stops(unreachable):
    assert "neither a quorum nor a replica" in await stop_reason(leader=unreachable, standby=unreachable)


async def test_a_primary_on_the_second_node_of_two_stops():
    assert await stop_reason(leader=trio.sleep_forever, spare=None, voters=2, main="n2")


async def test_a_standby_does_not_keep_a_primary_with_a_full_or_hanging_disk_running():
    assert "disk is too slow" in await stop_reason(hangs=True, standby=answers, age_s=0)
    assert "disk is too full" in await stop_reason(is_full=True, standby=answers, age_s=0)


@pytest.mark.parametrize(
    "facts",
    [
        {"age_s": 0},
        {"leader": answers, "standby": trio.sleep_forever},
        {"leader": answers, "is_full": True},
        {"standby": answers},
        {"standby": None},
        {"spare": None, "leader": trio.sleep_forever},
        {"voters": 2},
        {"voters": 2, "main": "n1"},
        {"is_primary": False},
    ],
)
async def test_a_member_that_cannot_have_been_replaced_keeps_running(facts):
    assert await stop_reason(**facts) is None
