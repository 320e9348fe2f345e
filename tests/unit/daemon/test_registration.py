"""What becomes of a start that the ledger was told of."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_entries import ChangeMember, RegisterBoot
from consensus.ledger.records import BootMark, Member
from consensus.log.log_store import LogStore
from daemon.base.changes import ChangeSignal
from daemon.cluster.fencing import announce
from daemon.cluster.registration import Registration
from daemon.cluster.rejoin import MemberSettings
from daemon.config.home import Home
from daemon.version import FEATURE_LEVEL
from mesh.errors import FreecloudError
from mesh.names import NodeId
from tests.unit.consensus.test_ledger_state import member


def with_member() -> SimpleNamespace:
    return SimpleNamespace(members={member(1).node_id: replace(member(1), feature_level=FEATURE_LEVEL)}, mesh=None)


@dataclass
class TakenByATwin:
    """A ledger in which another emptied home registers right after this one, as often as it is told to."""

    registration: Registration
    times: int
    state: SimpleNamespace = field(default_factory=with_member)
    proposed: list[object] = field(default_factory=list)

    async def propose(self, entry: RegisterBoot, *, deadline: float) -> None:
        self.proposed.append(entry)
        is_taken = len(self.proposed) <= self.times
        named = replace(entry.boot, nonce=b"the twin") if is_taken else entry.boot
        self.registration.fencing.check_member(replace(member(1), boot=named))


@pytest.mark.autojump
async def test_an_emptied_home_registers_again_when_its_twin_was_named_and_is_gone(tmp_path: Path) -> None:
    """Both were taken as they came, and this node's copy of the ledger never showed it its own name."""
    home = Home(tmp_path)
    home.prepare()
    log = cast(LogStore, SimpleNamespace(store_id=b"s" * 16, created=True))
    registration = Registration(home, member(1).node_id, log, MemberSettings())
    ledger = TakenByATwin(registration, times=2)
    errors: list[FreecloudError] = []
    await registration.run(cast(Ledger, cast(Any, ledger)), ChangeSignal(), errors.append)
    assert not errors
    assert len(ledger.proposed) == 3
    assert registration.notice() == ""


@dataclass
class NamesItLater:
    """A ledger that has taken the entry, and whose copy here is not that far."""

    boots: list[BootMark] = field(default_factory=list)
    state: SimpleNamespace = field(default_factory=with_member)

    async def propose(self, entry: RegisterBoot, *, deadline: float) -> None:
        self.boots.append(entry.boot)


@pytest.mark.autojump
async def test_a_start_counts_as_registered_until_its_copy_of_the_ledger_names_it(tmp_path: Path) -> None:
    home = Home(tmp_path)
    home.prepare()
    log = cast(LogStore, SimpleNamespace(store_id=b"s" * 16, created=True))
    registration = Registration(home, member(1).node_id, log, MemberSettings())
    ledger, standing = NamesItLater(), registration.fencing
    async with trio.open_nursery() as nursery:
        assert not standing.is_registered
        nursery.start_soon(registration.run, cast(Ledger, cast(Any, ledger)), ChangeSignal(), pytest.fail)
        await wait_all_tasks_blocked()
        assert standing.is_registered
        standing.check_member(replace(member(1), boot=ledger.boots[0]))
    assert not standing.is_registered


@dataclass
class NeedsTheVote:
    """A ledger that names this start, and then agrees on nothing more without this node's vote."""

    registration: Registration
    members: dict[NodeId, Member]
    voted: list[bool] = field(default_factory=list)
    mesh: None = None

    @property
    def state(self) -> NeedsTheVote:
        return self

    async def propose(self, entry: RegisterBoot | ChangeMember, *, deadline: float) -> None:
        if isinstance(entry, RegisterBoot):
            self.registration.fencing.check_member(replace(member(1), boot=entry.boot))
        else:
            self.voted.append(not self.registration.clone_guard.is_suspected)


@pytest.mark.autojump
async def test_a_moved_home_votes_as_soon_as_it_is_named_even_on_where_it_listens_now(tmp_path: Path) -> None:
    home = Home(tmp_path)
    home.prepare()
    log = cast(LogStore, SimpleNamespace(store_id=b"s" * 16, created=False))
    registration = Registration(home, member(1).node_id, log, MemberSettings(("192.0.2.7:6700",)))
    registration.clone_guard.is_suspected = True
    ledger = NeedsTheVote(registration, {member(1).node_id: member(1)})
    errors: list[FreecloudError] = []
    await registration.run(cast(Ledger, cast(Any, ledger)), ChangeSignal(), errors.append)
    assert (errors, ledger.voted) == ([], [True])


@pytest.mark.autojump
async def test_a_joined_node_announces_its_addresses_once_it_has_its_own_record() -> None:
    addresses, proposed = ("192.0.2.7:6700", "ws://gw.example.com"), []

    async def propose(entry: ChangeMember, *, deadline: float) -> None:
        proposed.append(entry.addresses)

    ledger = SimpleNamespace(state=SimpleNamespace(members={}), propose=propose)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(announce, cast(Ledger, ledger), member(1).node_id, MemberSettings(addresses), ChangeSignal())
        await wait_all_tasks_blocked()
        ledger.state = with_member()
    assert proposed == [addresses]
