"""Copies over links that are not TCP."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesh.errors import UnavailableError
from mesh.peers.peers import Peers
from mesh.transports.kinds import Transport
from storage.chunks.chunks import name_of
from storage.replication import replicator
from tests.unit.mesh.nodes import soon
from tests.unit.storage.keepers import keepers


async def test_a_copy_gets_more_time_without_a_tcp_link(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replicator, "STORE_S", 0.0)
    chunk = b"sealed"
    async with keepers(tmp_path, 3) as (made, _):
        with pytest.raises(UnavailableError, match="stored a copy"):
            await made[0].copies.replicate(name_of(chunk), chunk, deadline=soon())
        monkeypatch.setattr(Peers, "transport_of", lambda peers, node_id: Transport.WEBRTC)
        await made[0].copies.replicate(name_of(chunk), chunk, deadline=soon())
        assert sum(keeper.holds(name_of(chunk)) for keeper in made) >= 2
