"""`storage check` on a node that has just started. The node's services are doubles."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import trio

from daemon.api.files import audit
from daemon.base.changes import ChangeSignal


@pytest.mark.autojump
@pytest.mark.parametrize(("heard_after_s", "counted_after_s"), [(0.5, 0.5), (3600, audit.FIRST_CONTACT_S)])
async def test_copies_are_counted_once_the_other_nodes_are_heard(monkeypatch, heard_after_s, counted_after_s):
    peer = SimpleNamespace(node_id="peer", is_always_on=True, state="unknown")
    counted_at = []

    async def take(*_):
        counted_at.append(trio.current_time())

    async def emit(_):
        pass

    async def hear_the_peer():
        await trio.sleep(heard_after_s)
        peer.state = "alive"
        services.change_signal.notify()

    ledger = SimpleNamespace(state=SimpleNamespace(active_members=lambda: {"peer": peer}))
    services = SimpleNamespace(ledger=ledger, change_signal=ChangeSignal(), replica_audit=SimpleNamespace(audit=take))
    monkeypatch.setattr(audit, "observed", lambda *_: peer)
    monkeypatch.setattr(audit, "_document", lambda *_, done: {})
    began = trio.current_time()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(hear_the_peer)
        await audit._follow(services, emit, reads=False)
        nursery.cancel_scope.cancel()
    assert counted_at == [pytest.approx(began + counted_after_s)]
