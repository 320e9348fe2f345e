"""The ledger part for standalone nodes: their folders, the folders to be emptied, and snapshots."""

from __future__ import annotations

from dataclasses import replace

from consensus.ledger.features.standalone import (
    STANDALONE_LEVEL,
    Contents,
    Folder,
    ForgetFolder,
    RecordContents,
    SavedObject,
    SetFolder,
    for_standalone,
)
from consensus.ledger.ledger_entries import RemoveMember
from consensus.ledger.ledger_state import LedgerState
from tests.unit.consensus.test_ledger_sleep import NODE, with_box
from tests.unit.consensus.test_ledger_state import code, member

FIRST, SECOND = Folder("far", "a" * 32), Folder("near", "b" * 32)
CONTENTS = Contents(b"digest", member(1).node_id, (SavedObject("build", "web", 500, bytes(32)),), (7,), True)


def test_a_folder_that_is_left_stays_recorded_until_it_is_empty() -> None:
    script = with_box(STANDALONE_LEVEL)
    part = script.state.standalone
    assert part.snapshot(0) == b""
    script.say(for_standalone(SetFolder(NODE, FIRST)))
    script.say(for_standalone(RecordContents(NODE, FIRST.name, CONTENTS)))
    script.say(for_standalone(SetFolder(NODE, replace(FIRST, public_url="https://b.example"))))
    assert (part.nodes[NODE].contents, part.size_bytes("far"), part.size_bytes("near")) == (CONTENTS, 500, 0)

    script.say(for_standalone(SetFolder(NODE, SECOND)))
    assert code(script.say(for_standalone(RecordContents(NODE, FIRST.name, CONTENTS)))) != "done"
    assert code(script.say(for_standalone(SetFolder(NODE, FIRST)))) != "done", "a keeper may be emptying it"
    assert (part.nodes, part.unused) == ({NODE: SECOND}, {FIRST.name: "far"})
    restored = LedgerState()
    restored.restore(script.state.snapshot())
    assert (restored.standalone.nodes, restored.standalone.unused) == (part.nodes, part.unused)

    script.say(RemoveMember(NODE, "a test"))
    script.say(for_standalone(ForgetFolder(FIRST.name)))
    assert (part.nodes, part.unused) == ({}, {SECOND.name: "near"})


def test_an_older_mesh_a_trusted_node_and_a_path_are_refused() -> None:
    assert code(with_box(STANDALONE_LEVEL - 1).say(for_standalone(SetFolder(NODE, FIRST)))) == "upgrade-needed"
    script = with_box(STANDALONE_LEVEL)
    for change in (SetFolder(member(1).node_id, FIRST), SetFolder(NODE, replace(FIRST, name="../chunks"))):
        assert code(script.say(for_standalone(change))) != "done"
    assert not script.state.standalone.nodes
