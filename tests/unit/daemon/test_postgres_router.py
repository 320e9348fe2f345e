"""A node limits its sessions on another node's primary."""

from contextlib import ExitStack
from types import SimpleNamespace

import pytest

from consensus.ledger.features.replica_sets import Member
from daemon.postgres.router import TUNNELS_MAX, Router
from mesh.errors import ExhaustedError


async def test_a_session_beyond_the_limit_is_refused_at_once():
    server = SimpleNamespace(primary=Member("0" * 16, "other"))
    core = SimpleNamespace(ledger=None, peers=None)
    router = Router(SimpleNamespace(require_server=lambda: server, core=core), lambda member_id: None)
    with ExitStack() as sessions:
        for _ in range(TUNNELS_MAX):
            sessions.enter_context(router._counted("other"))
        with pytest.raises(ExhaustedError) as refusal:
            async with router.session():
                pytest.fail("the session was opened")
    assert refusal.value.stable_code == "limit.postgres-connections"
