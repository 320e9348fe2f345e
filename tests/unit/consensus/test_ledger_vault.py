"""The vault in the ledger: limits, snapshots, and random histories of several clients against a model."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from consensus.ledger.features.vault import (
    ENTRIES_MAX,
    PART,
    RECORD_BYTES_MAX,
    DeleteEntry,
    PutEntry,
    ReplaceVault,
    VaultEntry,
    for_vault,
)
from consensus.ledger.ledger_entries import ForPart
from consensus.ledger.ledger_facts import SNAPSHOT, Snapshot
from consensus.ledger.ledger_state import LedgerState
from daemon.providers.vault import open_as_keeper, open_with_key
from scheduler.providers.credential import Credential
from tests.tiers import sized
from tests.unit.consensus.test_ledger_state import code
from tests.unit.providers.test_vault_client import KEY, with_vault
from tests.unit.providers.test_vault_format import HEADER, code_of
from tests.unit.providers.vault_node import NodeDouble, node, seed

ENTRY = VaultEntry("render", 1, 1, "token", "auto", 1, exposed=False, keepers=(), encrypted=b"x")
NAMES, NODES = st.sampled_from(["render", "fly"]), st.integers(2, 3)


def say(client, change):
    return code(client.script.say(for_vault(change)))


def test_a_mesh_below_the_level_refuses_and_keeps_its_plain_snapshot():
    client = NodeDouble(is_upgraded=False)
    assert say(client, ReplaceVault(0, b"header")) == "upgrade-needed"
    assert code(client.script.say(ForPart(PART, b"\xff"))) == "unreadable"
    assert isinstance(SNAPSHOT.decode(client.state.snapshot()), Snapshot)


def test_the_vault_is_bounded_and_its_largest_form_fits_a_snapshot():
    client, large = NodeDouble(), replace(ENTRY, encrypted=bytes(RECORD_BYTES_MAX - 64))
    assert say(client, ReplaceVault(0, bytes(RECORD_BYTES_MAX + 1))) == "limit.vault"
    assert say(client, ReplaceVault(0, b"h")) == "done"
    assert say(client, PutEntry(b"h", 0, replace(ENTRY, encrypted=bytes(RECORD_BYTES_MAX)))) == "limit.vault"
    results = [say(client, PutEntry(b"h", 0, replace(large, name=f"e{n}"))) for n in range(ENTRIES_MAX + 1)]
    assert results == ["done"] * ENTRIES_MAX + ["limit.vault"]
    copy = LedgerState()
    copy.restore(client.state.snapshot())
    assert copy.vault.entries == client.state.vault.entries


def test_a_new_key_takes_all_entries_or_changes_nothing():
    client, second = NodeDouble(), replace(ENTRY, revision=2, granted=2)
    assert say(client, PutEntry(b"", 0, ENTRY)) == "conflict"
    assert say(client, ReplaceVault(0, b"old", (ENTRY,))) == "done"
    assert say(client, ReplaceVault(0, b"new", (second,))) == "conflict"
    assert say(client, ReplaceVault(1, b"new")) == "vault.exists"
    assert say(client, ReplaceVault(1, b"new", (replace(second, keepers=(node(9).node_id,)),))) == "vault.untrusted"
    assert say(client, ReplaceVault(1, b"new", (second,))) == "done"
    assert say(client, PutEntry(b"old", 2, replace(ENTRY, revision=3, granted=3))) == "conflict"
    assert say(client, DeleteEntry("fly", 1)) == "not-found"


class VaultHistory(RuleBasedStateMachine):
    """The owner and two keepers change the vault, while old proposals arrive again and nodes are removed."""

    def __init__(self):
        super().__init__()
        self.client = with_vault()
        self.vault = open_with_key(self.client, KEY)
        self.tokens, self.keepers, self.due = {}, {}, set()
        self.members, self.records, self.issued = {2, 3}, [], 0

    def _store(self, vault, name):
        self.issued += 1
        entry = vault.read(name)
        written = vault.write(Credential(name, f"t{self.issued}", self.issued), entry.revision if entry else 0)
        assert all(written.revision > record.revision for record in self.records if record.name == name)
        self.tokens[name] = written.credential.token
        self.keepers.setdefault(name, set())
        self.due.discard(name)

    @rule(name=NAMES)
    def log_in(self, name):
        self._store(self.vault, name)

    @rule(name=NAMES, number=NODES)
    def rotate(self, name, number):
        if number in self.keepers.get(name, ()):
            self._store(open_as_keeper(self.client, seed(number)), name)

    @rule(name=NAMES, number=NODES)
    def allow_or_disallow(self, name, number):
        if name not in self.tokens:
            assert code_of(self.vault.allow, name) == "not-found"
        elif number not in self.members:
            assert code_of(self.vault.allow, name, f"node{number}") == "vault.untrusted"
        elif number in self.keepers[name]:
            self.vault.disallow(name, f"node{number}")
            self.keepers[name].remove(number)
            self.due.add(name)
        else:
            self.vault.allow(name, f"node{number}")
            self.keepers[name].add(number)

    @rule(number=NODES)
    def remove_node(self, number):
        if number in self.members:
            self.client.remove(number)
            self.members.remove(number)
            self.due |= {name for name, keepers in self.keepers.items() if number in keepers}
            self.keepers = {name: keepers - {number} for name, keepers in self.keepers.items()}

    @rule(name=NAMES)
    def log_out(self, name):
        if self.tokens.pop(name, None):
            self.vault.delete(name, self.vault.revision(name))
            del self.keepers[name]
            self.due.discard(name)

    @rule()
    def reset_and_restore_the_header(self):
        version = self.client.state.vault.version
        assert say(self.client, ReplaceVault(version, b"")) == "done"
        assert say(self.client, ReplaceVault(version + 1, HEADER.encode())) == "done"
        self.tokens, self.keepers, self.due = {}, {}, set()

    @rule()
    def restart_from_a_snapshot(self):
        snapshot, copy = self.client.state.snapshot(), LedgerState()
        copy.restore(snapshot)
        assert (copy.snapshot(), copy.vault.first_revision) == (snapshot, self.client.state.vault.first_revision)
        self.client.state.restore(snapshot)

    @invariant()
    def no_old_record_is_accepted_again(self):
        entries = self.client.state.vault.entries
        self.records += [record for record in entries.values() if record not in self.records]
        for record in self.records:
            expected = entries[record.name].revision if record.name in entries else 0
            assert say(self.client, PutEntry(HEADER.encode(), expected, record)) == "conflict"

    @invariant()
    def the_owner_and_exactly_the_keepers_read_the_newest_token(self):
        assert self.vault.names() == sorted(self.tokens)
        for name, token in self.tokens.items():
            entry = self.vault.read(name)
            assert (entry.credential.token, entry.rotate_early) == (token, name in self.due)
            for number in (2, 3):
                keeper = open_as_keeper(self.client, seed(number))
                if number in self.keepers[name]:
                    assert keeper.read(name) == entry
                else:
                    assert code_of(keeper.read, name) == "vault.not-keeper"


TestVaultHistory = VaultHistory.TestCase
TestVaultHistory.settings = settings(max_examples=sized(10, full=200), stateful_step_count=30, deadline=None)
