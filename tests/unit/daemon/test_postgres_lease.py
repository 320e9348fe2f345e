"""The rules of the primary's lease, and whom its node asks. `tests/sim/test_postgres_chain.py` checks their safety."""

import os
from dataclasses import replace
from math import inf
from types import SimpleNamespace

import pytest
import trio

from consensus.ledger.features.postgres_records import Origin, Server
from consensus.ledger.features.replica_sets import Member
from consensus.raft.messages import Configuration
from daemon.postgres import lease_renewal
from daemon.postgres.lease_renewal import IDLE_S, LeaseRenewal
from mesh.errors import FreecloudError
from query.attached import shared_lease
from scheduler.postgres.lease import LEASE_S, PrimaryLease
from scheduler.replication.model import can_be_replaced

A, B, C = (Member(name, name) for name in "abc")
SERVER = Server("s", "linux-64", (), (A, B, C), origin=Origin.EXISTING)


def raft(voters, outgoing=""):
    return Configuration(frozenset(voters), frozenset(outgoing), frozenset())


@pytest.mark.parametrize(
    ("chain", "voters", "outgoing", "expected"),
    [
        ((A, B), "abc", "", True),
        ((A,), "abc", "", False),
        ((A, B), "ab", "", False),
        ((A, B), "a", "", False),
        ((A, B), "b", "", True),
        ((A, B), "abc", "ab", True),
        ((A, B), "ab", "abc", True),
        ((A, B), "b", "ab", True),
    ],
)
def test_a_primary_can_be_replaced_if_it_has_a_replica_and_no_quorum_needs_it(chain, voters, outgoing, expected):
    assert can_be_replaced(replace(SERVER, chain=chain), raft(voters, outgoing)) is expected


@pytest.mark.parametrize(
    ("after", "waits"),
    [
        (replace(SERVER, chain=(B, C), joiner=A), True),
        (replace(SERVER, chain=(B,)), True),
        (replace(SERVER, chain=(B, C, A)), False),
        (replace(SERVER, chain=(B, C), in_sync=True), False),
    ],
    ids=["failover", "forced recovery", "hand-over", "restart"],
)
def test_a_successor_waits_unless_the_old_lease_is_known_to_have_ended(after, waits):
    lease = PrimaryLease("b")
    lease.enter_epoch(SERVER, 5)
    lease.enter_epoch(after, 10)
    assert lease.serves_from > 10 + LEASE_S if waits else lease.serves_from == 10


def test_the_first_replica_ends_an_unlimited_lease():
    lease = PrimaryLease("a")
    assert lease.renew_alone(replace(SERVER, chain=(A,)), raft("abc"), 0) and lease.until == inf
    lease.enter_epoch(SERVER, 10)
    assert lease.until == 10 + LEASE_S


@pytest.fixture
def renewal(monkeypatch):
    """Return a function that creates a renewal, and the list of those that it has asked."""

    def create(*, answering, voters="abc", server=SERVER):
        async def ask(name):
            asked.append(name)
            await trio.sleep(0.01 if name in answering else inf)

        asked, ledger = [], SimpleNamespace(configuration=raft(voters), leader="b")
        context = SimpleNamespace(
            core=SimpleNamespace(ledger=ledger), require_server=lambda: server, read_barrier=lambda: ask("quorum")
        )
        return LeaseRenewal(context, "a", page, lambda: ask("replica")), asked

    for module in (lease_renewal, shared_lease):
        monkeypatch.setattr(module, "boottime", trio.current_time)
    page = shared_lease.new_lease_page()
    yield create
    os.close(page)


@pytest.mark.autojump
@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        ({"answering": ("quorum", "replica")}, ["quorum"]),
        ({"answering": ("replica",)}, ["quorum", "replica"]),
        ({"answering": (), "voters": "ab"}, []),
        ({"answering": (), "server": replace(SERVER, chain=(A,))}, []),
    ],
)
async def test_the_node_asks_no_more_than_it_must(renewal, facts, expected):
    lease, asked = renewal(**facts)
    await lease.shared.wait()
    assert lease.shared.holds() and asked == expected


@pytest.mark.autojump
@pytest.mark.parametrize(
    "facts", [{"answering": ()}, {"answering": ("quorum",), "server": replace(SERVER, chain=(B,))}]
)
async def test_a_primary_that_is_cut_off_or_replaced_gets_no_lease(renewal, facts):
    lease, _ = renewal(**facts)
    with pytest.raises(FreecloudError):
        await lease.shared.wait()
    assert not lease.shared.holds()


@pytest.mark.autojump
async def test_active_clients_never_wait_and_idle_ones_cost_nothing(renewal):
    lease, asked = renewal(answering=("quorum",))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(lease.run)
        await lease.shared.wait()
        for _ in range(100):
            await trio.sleep(0.7)
            assert lease.shared.holds()
        await trio.sleep(IDLE_S + 1)
        asked.clear()
        await trio.sleep(60)
        assert not asked and not lease.shared.holds()
        nursery.cancel_scope.cancel()
