"""What the mesh agreed on is told once, by whoever applies it, and only if it came to pass."""

from __future__ import annotations

from consensus.ledger.ledger_entries import Admit, MarkBack, MarkOut
from daemon.telemetry.ledger_events import LedgerStory
from tests.unit.consensus.test_ledger_state import Script, member


def test_what_was_agreed_before_this_start_is_no_news() -> None:
    told: list[str] = []
    story = LedgerStory(lambda kind, text: told.append(f"{kind}: {text}"))
    script = Script(story.new_state([]))
    script.invite()
    script.say(Admit("t", member(2), ()))
    assert not told
    story.begin()
    script.say(MarkOut(member(2).node_id, "away for an hour"))
    script.say(Admit("t", member(3), ()))  # refused: the token is used up
    assert told == ["node.out: node2 is out of service and its apps move to other nodes: away for an hour"]


def test_a_copy_that_is_made_anew_tells_nothing_twice() -> None:
    told: list[str] = []
    story = LedgerStory(lambda kind, _: told.append(kind))
    story.begin()
    for _ in range(2):
        script = Script(story.new_state([]))
        script.invite()
        script.say(Admit("t", member(2), ()))
    assert told == ["node.joined"]
    script.say(MarkOut(member(2).node_id, ""))
    script.say(MarkBack(member(2).node_id))
    assert told == ["node.joined", "node.out", "node.back"]
