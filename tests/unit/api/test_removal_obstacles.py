"""A refused removal names every obstacle, with advice that fits the node's state."""

from __future__ import annotations

from dataclasses import replace
from unittest.mock import Mock

import pytest

from daemon.api.cluster import leaving
from mesh.errors import RefusedError
from tests.unit.consensus.test_ledger_state import member

NODE = replace(member(2), trusted=True, may_vote=True)
ANYWAY = f"to remove it anyway, add --force {NODE.node_id}"


def refusing(what: str, code: str, cure: str) -> leaving.Check:
    async def check(services: object, node: object) -> None:
        raise RefusedError(what, why="it is the only one", hint=f"{cure}; {ANYWAY}", code=code)

    return check


@pytest.mark.parametrize("is_alive", [True, False])
async def test_all_obstacles_are_named_at_once(monkeypatch: pytest.MonkeyPatch, is_alive: bool) -> None:
    monkeypatch.setattr(leaving, "live_members", lambda services: {NODE.node_id} if is_alive else set())
    checks = [
        refusing("node2 has volumes", "member.volumes", "drain it"),
        refusing("PostgreSQL needs node2", "member.postgres", "drain it"),
        refusing("node2 holds shards", "member.shards", "pin them elsewhere"),
    ]
    with pytest.raises(RefusedError, match="cannot remove node2, for 3 reasons") as refused:
        await leaving._pass_all(Mock(**{"ledger.state.hosted": {}}), NODE, checks)
    error = refused.value
    assert error.stable_code == "member.volumes"
    assert all(text in error.why for text in ("(1) node2 has volumes", "(2) PostgreSQL needs", "(3) node2 holds"))
    if is_alive:
        assert error.hint == f"drain it; pin them elsewhere; {ANYWAY}"
    else:
        assert "`freecloud nodes replace node2`" in error.hint and "drain" not in error.hint and ANYWAY in error.hint
