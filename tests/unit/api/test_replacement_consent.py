"""A replacement recovers PostgreSQL only from the data that its plan has named. The server is a double."""

from __future__ import annotations

from unittest.mock import AsyncMock, Mock

import pytest

from consensus.ledger.features.replica_sets import Member
from daemon.api.replacement import postgres
from daemon.api.replacement.plan import Plan
from daemon.postgres import recovery
from mesh.errors import ConflictError
from scheduler.postgres.recovery import Source, from_archive
from tests.unit.consensus.test_ledger_state import member

NODE = member(2).node_id
STANDBY = Source(Member("standby", NODE), "the standby on node2", "the commits that it has not received are lost")
ARCHIVE = from_archive("new", NODE, "node2", "yesterday")


async def test_consent_to_a_standby_does_not_cover_the_archive(monkeypatch: pytest.MonkeyPatch) -> None:
    choose = AsyncMock(side_effect=[STANDBY, ARCHIVE, ARCHIVE])
    for module in (postgres, recovery):
        monkeypatch.setattr(module, "choose_source", choose)
        monkeypatch.setattr(module, "why_not_needed", lambda health, has_choice: "")
    monkeypatch.setattr(postgres, "needs_recovery", lambda health, node: True)
    services = Mock(**{"ledger.state.postgres.retired": ()})
    services.postgres.node.watch.read = AsyncMock(return_value=Mock(commits=False))
    services.postgres.node.context.propose = propose = AsyncMock()
    shown, later = Plan(member(1)), Plan(member(1))
    for plan in (shown, later):
        await postgres.add_postgres(services, plan)
    assert later.accept - shown.accept

    with pytest.raises(ConflictError, match="would now continue from the archive"):
        await shown.before_removal[0].run()
    propose.assert_not_called()
