"""What is too much for the ledger is refused by the name of its limit."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from consensus.ledger.apply_members import INVITE_LIFE_MS_MAX, INVITE_USES_MAX
from consensus.ledger.ledger_entries import AddInvite, Admit, Entry, Noop, PutApiToken, PutRelease, PutSecret, RotateKey
from consensus.ledger.ledger_facts import LedgerLimits
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import ApiToken, KeyGeneration, KeyShare, SecretRecord
from consensus.raft.config import RaftConfig
from consensus.replica.group_effects import GroupConfig
from mesh.errors import ExhaustedError
from tests.unit.consensus.memory_disk import MemoryDisk
from tests.unit.consensus.test_host import lone_ledger, soon
from tests.unit.consensus.test_ledger_state import Script, code, member, release


@pytest.mark.parametrize(
    ("limit", "entry"),
    [
        ("limit.members", lambda number: Admit("t", member(number + 1), ())),
        ("limit.apps", lambda number: PutRelease(replace(release(1), app=f"app{number}"), 1)),
        ("limit.tokens", lambda number: PutApiToken(ApiToken(str(number), "ci", b"h", ("read",), 1, 2))),
        ("limit.secrets", lambda number: PutSecret(SecretRecord(f"KEY{number}", 1, b"x", 1))),
        ("limit.secret", lambda number: PutSecret(SecretRecord("KEY", 1, bytes(number), 1))),
    ],
)
def test_the_ledger_holds_so_much_and_no_more(limit: str, entry: Callable[[int], Entry]) -> None:
    script = Script(LedgerState(LedgerLimits(members=3, apps=2, tokens=2, secrets=2, secret_bytes=2)))
    script.invite(uses=3)
    script.say(RotateKey(KeyGeneration("data", 1, 0, (KeyShare("data", 1, script.founder.node_id, b"d"),), False)))
    assert [code(script.say(entry(number))) for number in (1, 2, 3)] == ["done", "done", limit]


def test_an_invite_is_for_so_many_and_so_long() -> None:
    script = Script()
    assert code(script.invite(uses=INVITE_USES_MAX + 1)) == "usage"
    assert code(script.say(AddInvite(script.new_invite(), INVITE_LIFE_MS_MAX + 1))) == "usage"
    assert code(script.say(AddInvite(script.new_invite(INVITE_USES_MAX), INVITE_LIFE_MS_MAX))) == "done"


async def test_an_entry_that_is_too_large_is_refused_and_the_next_is_not(tmp_path: Path) -> None:
    async with lone_ledger(tmp_path, MemoryDisk(), config=GroupConfig(RaftConfig(entry_bytes_max=4096))) as ledger:
        with pytest.raises(ExhaustedError) as told:
            await ledger.propose(PutSecret(SecretRecord("KEY", 1, bytes(4096), 1)), deadline=soon())
        assert told.value.stable_code == "limit.entry"
        await ledger.propose(Noop(), deadline=soon())


async def test_only_so_many_changes_wait(tmp_path: Path) -> None:
    told: set[str] = set()

    async def propose() -> None:
        try:
            await ledger.propose(Noop(), deadline=soon())
        except ExhaustedError as error:
            told.add(error.stable_code)

    async with lone_ledger(tmp_path, MemoryDisk(), config=GroupConfig(pending_max=2)) as ledger:
        async with trio.open_nursery() as nursery:
            for _ in range(20):
                nursery.start_soon(propose)
        assert told == {"limit.proposals"}


def test_a_loop_that_stood_still_is_counted(tmp_path: Path) -> None:
    clock = MockClock(rate=1.0)

    async def stand_still() -> None:
        async with lone_ledger(tmp_path, MemoryDisk()) as ledger:
            await trio.testing.wait_all_tasks_blocked()
            before = ledger.statistics().stalls
            clock.jump(600)
            await ledger.propose(Noop(), deadline=soon())  # in its own task: the loop may not have had a turn yet
            await trio.testing.wait_all_tasks_blocked()
            assert ledger.statistics().stalls > before

    trio.run(stand_still, clock=clock)
