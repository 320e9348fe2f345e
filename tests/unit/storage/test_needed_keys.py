"""No key is forgotten that an object needs: whatever is proposed when, and however late it is agreed on."""

from __future__ import annotations

import tempfile
from dataclasses import replace
from math import inf
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import trio
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from consensus.ledger.leader_duties import Duties, KeyMaker
from consensus.ledger.ledger_entries import Entry, ForPart, RemoveMember, RotateKey
from consensus.ledger.ledger_state import LedgerState
from daemon.secrets.bucket_keys import SealedBucketKeys, reseal
from daemon.secrets.keys import DATA, KeyHolder, new_generation
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.job import Jobs
from mesh.security.identity import create_identity
from storage.index.index_entries import (
    FILES,
    Change,
    DeleteVersion,
    MakeBucket,
    ReencryptVersion,
    RestoreVersion,
    SetVersioning,
    StoredObject,
    Versioning,
)
from storage.index.index_rules import PART
from storage.index.key_usage import KeyCounts, counted
from storage.maintenance.rekey import Rekey
from tests.tiers import sized
from tests.tools.index_model import IndexModel
from tests.unit.consensus.test_leader_duties import plan
from tests.unit.consensus.test_ledger_state import Script, member
from tests.unit.storage.test_index_model import put

KEYS = st.sampled_from("ab")
ID = "1"


class Late(RuleBasedStateMachine):
    """One bucket; each entry is made from what is known then, and agreed on at any time later, or never."""

    def __init__(self) -> None:
        super().__init__()
        with tempfile.TemporaryDirectory() as folder:
            identity = create_identity(Path(folder))
        self.me = replace(member(1), node_id=identity.node_id, public_key=identity.public_key)
        self.index = IndexModel()
        self.script = Script(LedgerState(parts=[self.index]), self.me)
        self.script.say(RotateKey(new_generation(DATA, 1, {self.me.node_id: self.me}, 1)))
        ledger: Any = SimpleNamespace(state=self.script.state, propose=self.propose)
        self.secrets = SealedSecrets(ledger, KeyHolder(identity))
        self.keys = SealedBucketKeys(ledger, self.secrets)
        nothing: Any = None
        self.rekey = Rekey(Mock(), nothing, self.keys, Jobs(), nothing, nothing)
        self.proposed: list[Entry] = []
        self.joined = 1
        trio.run(lambda: self.keys.make(ID, deadline=inf))
        self.script.say(self.proposed.pop())
        self.say(MakeBucket("photos", ID))
        self.say(SetVersioning("photos", Versioning.ON))

    def say(self, change: Change) -> None:
        self.script.say(ForPart(PART, FILES.encode(change)))

    async def propose(self, entry: Entry, *, deadline: float) -> None:
        self.proposed.append(entry)

    def seal(self, change: Change, generation: int) -> None:
        self.proposed.append(ForPart(PART, FILES.encode(change), generation))

    @property
    def key_counts(self) -> KeyCounts:
        counts: KeyCounts = ()
        for _, version in self.index.versions():
            counts = counted(counts, None, version.record)
        return counts

    @rule(key=KEYS)
    def upload(self, key: str) -> None:
        if (newest := self.keys.newest(ID)) is not None:
            self.seal(put(key, "1", generation=newest.generation), newest.generation)

    @rule(data=st.data())
    def seal_anew(self, data: st.DataObject) -> None:
        newest = self.keys.newest(ID)
        if newest is not None and (found := self.a_version(data)) is not None:
            stored, number = found
            now = replace(stored.content, generation=newest.generation)
            self.seal(ReencryptVersion("photos", ID, stored.key, number, stored.content, now), newest.generation)

    def a_version(self, data: st.DataObject) -> tuple[StoredObject, int] | None:
        versions = [version for _, version in self.index.versions()]
        stored = [(each.record, each.number) for each in versions if isinstance(each.record, StoredObject)]
        return data.draw(st.sampled_from(stored)) if stored else None

    @rule(data=st.data(), restores=st.booleans())
    def restore_or_delete(self, data: st.DataObject, restores: bool) -> None:
        """It tells of nothing that is sealed: it refers to what is there."""
        if (found := self.a_version(data)) is not None:
            stored, number = found
            kind = RestoreVersion if restores else DeleteVersion
            self.proposed.append(ForPart(PART, FILES.encode(kind("photos", stored.key, number))))

    @rule()
    def forget(self) -> None:
        facts: Any = SimpleNamespace(key_id=ID, key_counts=self.key_counts)
        if needless := self.rekey._unused_generations(facts):
            trio.run(lambda: self.keys.forget(ID, needless, deadline=inf))

    @rule()
    def remove_a_member(self) -> None:
        """One that has just joined, and was given all keys. The leader does at once what follows from it."""
        self.joined += 1
        gone = member(self.joined % 250 + 2)
        facts = self.script.state._facts
        facts.members[gone.node_id] = gone
        for place, key in facts.keys.items():
            facts.keys[place] = replace(key, shares=(*key.shares, replace(key.shares[0], node_id=gone.node_id)))
        self.script.say(RemoveMember(gone.node_id, ""))
        keys = KeyMaker(new_generation, lambda secret: reseal(self.secrets, secret))
        while due := plan(Duties(self.me.node_id, keys), self.script.state, 0.0).entries:
            self.script.say(due[0])

    @rule(newest=st.booleans())
    def agree(self, newest: bool) -> None:
        if self.proposed:
            self.script.say(self.proposed.pop(-1 if newest else 0))

    @invariant()
    def every_object_opens(self) -> None:
        assert {generation for generation, _ in self.key_counts} <= set(self.keys.generations(ID))


TestLate = Late.TestCase
TestLate.settings = settings(max_examples=sized(15, full=50), suppress_health_check=[HealthCheck.too_slow])
