"""What the mesh agreed on is told once, by whoever applies it, and only if it came to pass."""

from __future__ import annotations

from dataclasses import replace

from consensus.ledger.features.runs import PlaceRun, for_runs
from consensus.ledger.ledger_entries import Admit, MarkBack, MarkOut, PutRelease
from consensus.ledger.records import Release
from daemon.monitoring.events.ledger_events import LedgerEvents
from mesh.levels import MINIMUM_LEVEL
from mesh.names import NodeId
from tests.unit.consensus.test_ledger_state import NOW, Script, member


def test_what_was_agreed_before_this_start_is_no_news() -> None:
    told: list[str] = []
    story = LedgerEvents(lambda kind, text: told.append(f"{kind}: {text}"))
    script = Script(story.new_state([]), level=MINIMUM_LEVEL)
    script.invite()
    script.say(Admit("t", replace(member(2), feature_level=MINIMUM_LEVEL), ()))
    assert not told
    story.begin()
    script.say(MarkOut(member(2).node_id, "away for an hour"))
    script.say(Admit("t", member(3), ()))  # refused: the token is used up
    assert told == ["node.out: node2 is out of service and its apps move to other nodes: away for an hour"]


def test_a_copy_that_is_made_anew_tells_nothing_twice() -> None:
    told: list[str] = []
    story = LedgerEvents(lambda kind, _: told.append(kind))
    story.begin()
    for _ in range(2):
        script = Script(story.new_state([]), level=MINIMUM_LEVEL)
        script.invite()
        script.say(Admit("t", replace(member(2), feature_level=MINIMUM_LEVEL), ()))
    assert told == ["node.joined"]
    script.say(MarkOut(member(2).node_id, ""))
    script.say(MarkBack(member(2).node_id))
    assert told == ["node.joined", "node.out", "node.back"]


def test_a_slot_that_is_skipped_while_the_node_starts_is_an_event() -> None:
    told: list[str] = []
    story = LedgerEvents(lambda _, text: told.append(text), started_ms=NOW + 1)
    script = Script(story.new_state([]), level=MINIMUM_LEVEL)
    script.say(PutRelease(Release("web", 1, "b" * 64, 1, b"", "", 0, ()), 1))
    created_ms = script.state.releases["web", 1].created_ms
    for job in ("before", "after"):
        script.say(for_runs(PlaceRun("web", 1, created_ms, NodeId(""), job, NOW, "missed 1 slot")))
        script.time_ms += 1
    assert told == ["web: cron job after was skipped: missed 1 slot"]
