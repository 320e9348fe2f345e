"""The keys of buckets when a node is removed: real keys, a real ledger, and leaders that die at each step."""

from __future__ import annotations

from dataclasses import replace
from math import inf
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from consensus.ledger.leader_duties import Duties, KeyMaker
from consensus.ledger.ledger_entries import Entry, Refused, RemoveMember, RotateKey
from consensus.ledger.records import Member
from daemon.secrets.bucket_keys import SealedBucketKeys, reseal
from daemon.secrets.keys import DATA, KeyHolder, new_generation
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.errors import ConflictError, MissingError
from mesh.security.identity import Identity, create_identity
from tests.unit.consensus.test_leader_duties import plan
from tests.unit.consensus.test_ledger_state import Script, member

BUCKETS = ("photos", "films", "notes")


class Mesh:
    """Two nodes that both know the mesh's keys, and buckets with theirs."""

    def __init__(self, home: Path) -> None:
        self.me, self.gone = (self._joined(home, number) for number in (1, 2))
        self.script = Script(founder=self.me[1])
        members = self.script.state._facts.members
        members[self.gone[1].node_id] = self.gone[1]
        self.script.say(RotateKey(new_generation(DATA, 1, members, 1)))
        self.secrets = self.secrets_of(self.me[0])
        self.keys = SealedBucketKeys(self.secrets._ledger, self.secrets)

    def _joined(self, home: Path, number: int) -> tuple[Identity, Member]:
        identity = create_identity(home / str(number))
        return identity, replace(member(number), node_id=identity.node_id, public_key=identity.public_key)

    def secrets_of(self, identity: Identity) -> SealedSecrets:
        ledger: Any = SimpleNamespace(state=self.script.state, propose=self.propose)
        return SealedSecrets(ledger, KeyHolder(identity))

    async def propose(self, entry: Entry, *, deadline: float) -> None:
        if isinstance(result := self.script.say(entry), Refused):
            raise ConflictError(result.what)

    def renew(self, generation: int) -> None:
        """A new data key, and what the leader does then."""
        self.script.say(RotateKey(new_generation(DATA, generation, self.script.state.active_members(), 1)))
        while self.lead_once():
            pass

    def lead_once(self) -> bool:
        """A new leader does the first thing that is due, and dies. False if there was none."""
        keys = KeyMaker(new_generation, lambda secret: reseal(self.secrets, secret))
        due = plan(Duties(self.me[1].node_id, keys), self.script.state, 0.0).entries
        if due:
            self.script.say(due[0])
        return bool(due)


@pytest.fixture
def mesh(tmp_path: Path) -> Mesh:
    for number in (1, 2):
        (tmp_path / str(number)).mkdir()
    return Mesh(tmp_path)


async def test_each_bucket_has_a_new_key_that_the_removed_node_cannot_open(mesh: Mesh) -> None:
    for name in BUCKETS:
        await mesh.keys.make(name, deadline=inf)
    before = {name: mesh.keys.newest(name) for name in BUCKETS}
    theirs = SealedBucketKeys(mesh.secrets._ledger, mesh.secrets_of(mesh.gone[0]))
    assert {name: theirs.newest(name) for name in BUCKETS} == before

    mesh.script.say(RemoveMember(mesh.gone[1].node_id, ""))
    assert [mesh.keys.newest(name) for name in BUCKETS] == [None] * 3, "nothing is sealed under what it knows"
    steps = 0
    while mesh.lead_once():
        steps += 1
        assert steps < 10
    for name in BUCKETS:
        old, new = before[name], mesh.keys.newest(name)
        assert old is not None and new is not None
        assert (old.generation, new.generation, mesh.keys.generations(name)) == (1, 2, (2, 1))
        assert new.key != old.key == mesh.keys.open(name, 1)
        with pytest.raises(MissingError):  # though it is shown the ledger as it is now
            theirs.open(name, 2)
    assert len({mesh.keys.open(name, 2) for name in BUCKETS}) == 3


async def test_keys_that_open_nothing_are_forgotten_unless_there_is_a_new_one_meanwhile(mesh: Mesh) -> None:
    await mesh.keys.make("photos", deadline=inf)
    for generation in (2, 3):
        mesh.renew(generation)
    assert mesh.keys.generations("photos") == (3, 2, 1)
    kept = mesh.keys.open("photos", 1)
    await mesh.keys.forget("photos", {2, 3}, deadline=inf)
    assert mesh.keys.generations("photos") == (3, 1), "the newest stays, whoever says what"
    assert mesh.keys.open("photos", 1) == kept

    propose = mesh.propose

    async def late(entry: Entry, *, deadline: float) -> None:
        mesh.renew(4)
        await propose(entry, deadline=deadline)

    mesh.secrets._ledger.propose = late  # type: ignore[method-assign,assignment]
    with pytest.raises(ConflictError):
        await mesh.keys.forget("photos", {1}, deadline=inf)
    assert mesh.keys.generations("photos") == (4, 3, 1)
