"""The alert about writes with one copy."""

from __future__ import annotations

from consensus.ledger.ledger_entries import Admit
from consensus.ledger.main_node import Pair
from daemon.monitoring.alerts.findings import ONE_COPY
from daemon.monitoring.alerts.main_node_rules import main_node_problems
from tests.unit.consensus.test_ledger_state import Script, member


def test_writes_have_one_copy_only_while_the_main_node_runs() -> None:
    script = Script()
    script.invite()
    script.say(Admit("t", member(2), ()))
    state = script.state
    main, second = state.members
    pair = Pair(main, second, is_alone=True)
    assert [each.code for each in main_node_problems(state, pair, [main])] == [ONE_COPY]
    assert main_node_problems(state, pair, [second]) == []
