"""The simulator's checker of linearizability on histories whose verdicts others have found (`shared/data/SOURCES.md`).

Jepsen's logs of etcd are of one register, which is what the checker knows. The four histories with appends are not.
"""

from __future__ import annotations

import json
from pathlib import Path

from tests.sim.checkers.violation import Violation
from tests.sim.checkers.wgl import UNMET, Verdict, check_registers
from tests.sim.checkers.witness import ABSENT
from tests.sim.history import History, Operation, Outcome
from tests.tiers import missing_data

DATA = Path(__file__).resolve().parents[3] / "shared" / "data" / "linearizability"

STEPS_MAX = 5_000_000
"""More than a seed gets: a verdict is wanted here."""


def operations_in(log: Path) -> list[Operation]:
    """A line's number is its time; `:info` may take effect at any later one, or never."""
    history, pending = History(), dict[str, Operation]()
    for time, line in enumerate(log.read_text().splitlines()):
        client, event, what, told = line.partition(" - ")[2].split(maxsplit=3)
        values = [ABSENT if value == "nil" else value for value in told.strip("[] ").split()]
        if event == ":invoke":
            pending[client] = history.begin(time, client, "read" if what == ":read" else "write", "r", values[-1])
            pending[client].expected = values[0] if what == ":cas" else None
        elif event == ":ok":
            pending.pop(client).finish(time, Outcome.DONE, answer=values[-1])
        elif event == ":info":
            pending.pop(client).finish(time, Outcome.UNKNOWN)
        elif what == ":cas":
            pending.pop(client).finish(time, Outcome.REFUSED, answer=UNMET)
        else:
            pending.pop(client).finish(time, Outcome.NOTHING)
    return history.operations


def is_linearizable(log: Path) -> bool:
    try:
        verdicts = check_registers(operations_in(log), steps_max=STEPS_MAX)
    except Violation:
        return False
    assert verdicts[Verdict.LINEARIZABLE] == 1, f"it gave up on {log.name}"
    return True


def test_the_checker_finds_of_each_history_of_a_register_what_is_known_of_it() -> None:
    if not DATA.exists():
        missing_data("no shared/data/linearizability beside the checkout")
    known = [json.loads(line) for line in (DATA / "EXPECTED.jsonl").read_text().splitlines()]
    expected = {each["file"]: each["linearizable"] for each in known if each["model"] == "register"}
    assert set(expected.values()) == {True, False}
    assert {name: is_linearizable(DATA / name) for name in expected} == expected
