"""A node registers its boot in the ledger, however often it has to retry."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any, cast

import pytest

from consensus.ledger.boot import BootRecord
from consensus.ledger.clone_checks import CloneGuard
from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_entries import RegisterBoot
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import BootMark, MemberStatus
from consensus.proposals.outcomes import Quorum
from daemon.base.changes import ChangeSignal
from daemon.cluster.fencing import FencingCheck, ResyncRequired, clone_running_error, register
from mesh.errors import ExhaustedError, FencedError, FreecloudError, NoQuorumError, OutcomeUnknown, RefusedError
from mesh.names import NodeId
from tests.unit.consensus.test_ledger_state import member

ME = NodeId("me")
BOOT = BootMark(b"s" * 16, 3, b"nonce123")
START = BootRecord(BOOT, (BootMark(b"s" * 16, 2, b"earlier1"),), copied=True)


class Answers:
    """Proposals that end as the script says."""

    def __init__(self, *answers: FreecloudError | None) -> None:
        self.state = LedgerState()
        self.proposed: list[object] = []
        self.voters = (ME, NodeId("other"))
        self.is_leader = False
        self.doubt = CloneGuard(ME, is_suspected=START.copied)
        self.standing = FencingCheck(BOOT)
        self.on_answer: Callable[[], None] = lambda: None
        self._answers = list(answers)

    async def propose(self, entry: object, *, deadline: float) -> None:
        self.proposed.append(entry)
        answer = self._answers.pop(0)
        self.on_answer()
        if answer is not None:
            raise answer

    def quorum(self) -> Quorum:
        return Quorum(self.voters, (), True, False)

    async def register(self) -> None:
        ledger = cast(Ledger, cast(Any, self))
        await register(
            ledger, ME, START, self.standing, new_store=False, clone_guard=self.doubt, change_signal=ChangeSignal()
        )


@pytest.mark.autojump
async def test_a_start_without_a_quorum_or_without_an_answer_asks_again_and_the_node_lives() -> None:
    answers = Answers(NoQuorumError("none"), OutcomeUnknown("sent"), OutcomeUnknown("sent"), None)
    await answers.register()
    assert answers.proposed == [RegisterBoot(ME, BOOT, False, START.follows, True)] * 4


@pytest.mark.autojump
async def test_a_start_that_finds_too_much_waiting_for_the_ledger_waits_and_the_node_lives() -> None:
    """Clients of a node without a quorum fill the queue before the start is registered."""
    answers = Answers(ExhaustedError("too many changes are waiting", code="limit.proposals"), None)
    await answers.register()
    assert len(answers.proposed) == 2


async def test_an_old_memory_starts_over_and_a_clone_ends() -> None:
    for code in ("fenced.old", "fenced.store"):
        with pytest.raises(ResyncRequired):
            await Answers(RefusedError("no", code=code)).register()
    with pytest.raises(FencedError, match="running already"):
        await Answers(RefusedError("n1 is running already", code="fenced.clone")).register()


async def test_a_copy_from_which_its_owner_opened_an_epoch_is_not_moved_aside_for_what_was_said_before() -> None:
    answers = Answers(RefusedError("a copy", code="fenced.old"), None)

    def recover() -> None:
        answers.doubt.is_suspected = False

    answers.on_answer = recover
    await answers.register()
    assert [cast(RegisterBoot, entry).copied for entry in answers.proposed] == [True, False]


@pytest.mark.autojump
@pytest.mark.parametrize("answer", [None, RefusedError("a copy", code="fenced.old"), NoQuorumError("none")])
async def test_who_hears_of_another_copy_while_the_ledger_is_asked_goes_by_the_answer(
    answer: FreecloudError | None,
) -> None:
    """Of two copies started at once both ended: one by this word, and by its entry the other."""
    answers = Answers(answer)
    word = clone_running_error("n1")
    answers.on_answer = lambda: heard.append(answers.standing.report_clone(word))
    heard: list[FencedError | None] = []
    if answer is None:
        await answers.register()
    else:
        with pytest.raises(FencedError, match="another copy"):
            await answers.register()
    assert (heard, len(answers.proposed)) == ([None], 1)
    assert answers.standing.report_clone(word) is word


async def test_a_log_that_was_never_registered_is_when_its_owner_has_opened_an_epoch_from_it() -> None:
    answers = Answers(RefusedError("another log", code="fenced.store"), None)
    answers.voters, answers.is_leader, answers.doubt.is_suspected = (ME,), True, False
    await answers.register()
    assert [cast(RegisterBoot, entry).new_store for entry in answers.proposed] == [False, True]


async def test_a_memory_that_nobody_else_holds_is_never_moved_aside() -> None:
    answers = Answers(RefusedError("n1 comes back with old state", code="fenced.old"))
    answers.voters, answers.is_leader = (ME,), True
    with pytest.raises(FencedError, match="from different points in time"):
        await answers.register()


NEWER = BootMark(b"s" * 16, 4, b"another!")
EMPTIED = BootMark(b"e" * 16, 1, b"thirdone")


@pytest.mark.parametrize("known", [NEWER, EMPTIED], ids=["later", "other-store"])
def test_a_copy_of_the_ledger_that_lags_fences_nobody(known: BootMark) -> None:
    """An old copy of a home pulls the ledger before it is registered, and so does a home that was emptied twice."""
    for relearn in (True, False):
        standing = FencingCheck(BOOT)
        assert standing.check_member(None) is None
        assert standing.check_member(replace(member(1), boot=known, relearn=relearn)) is None
        assert standing.check_member(replace(member(1), boot=BOOT)) is None


@pytest.mark.parametrize("known", [NEWER, EMPTIED], ids=["later", "other-store"])
def test_a_start_that_the_ledger_has_named_ends_when_another_takes_its_place(known: BootMark) -> None:
    standing = FencingCheck(BOOT)
    assert standing.check_member(replace(member(1), boot=BOOT)) is None
    told = standing.check_member(replace(member(1), boot=known, relearn=True))
    assert told is not None and told.stable_code == "fenced.clone"


def test_a_removed_node_is_told_so_before_it_is_registered() -> None:
    told = FencingCheck(BOOT).check_member(replace(member(1), status=MemberStatus.REMOVED))
    assert told is not None and told.stable_code == "fenced.removed"
