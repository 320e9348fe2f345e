"""What `down` says of the node that it leaves behind, when it is interrupted or the daemon is."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from cli.commands import down
from cli.main import main
from daemon.client import Client
from mesh.errors import UnreachableError

OTHER = {"name": "n1", "self": False, "state": "draining"}


@pytest.mark.parametrize(
    ("states", "said"),
    [
        (["draining", "alive"], "the node keeps running"),
        (["draining", "draining"], "still drained; undo that with `freecloud nodes drain n2 --off`"),
        (["draining"], "the daemon has stopped"),
    ],
)
def test_it_looks_until_the_node_is_in_service_again(
    states: list[str], said: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    answers: Iterator[str] = iter(states)
    clock = iter([0.0, 1.0, down.TAKEN_BACK_S + 1.0])
    monkeypatch.setattr(down, "time", SimpleNamespace(monotonic=lambda: next(clock), sleep=lambda seconds: None))

    def get(path: str) -> Any:
        state = next(answers, None)
        if state is None:
            raise UnreachableError("no daemon runs")
        return {"nodes": [OTHER, {"name": "n2", "self": True, "state": state}]}

    assert down._what_became(cast(Client, SimpleNamespace(get=get))).endswith(said)


@pytest.mark.parametrize(
    ("told", "status"), [([{"text": "stopping", "stopped": True}], 0), ([{"text": "draining", "stopped": False}], 5)]
)
def test_a_daemon_that_dies_before_it_says_that_it_stops_was_not_stopped(
    told: list[dict[str, Any]], status: int, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    def lines(*given: object, **named: object) -> Iterator[dict[str, Any]]:
        yield from told
        raise UnreachableError("the daemon went away in the middle of its answer")

    monkeypatch.setattr(down, "client_of", lambda options, checks_level: SimpleNamespace(lines=lines))
    assert main(["down", "--home", str(tmp_path)]) == status
