"""Changes of the ledger reach the components that depend on them, and the disk."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from daemon.cluster import ledger_sync as in_step
from daemon.cluster.ledger_sync import LedgerSync
from daemon.cluster.membership import MeshFile, load_mesh_file, save_mesh_file, trusted_peers
from daemon.config.home import Home
from daemon.local.events import EventLog
from gossip.events import MemberAlive
from mesh.security.trust import TrustStore
from tests.unit.consensus.test_ledger import mesh_of, soon, token
from tests.unit.consensus.test_ledger_state import member


async def test_no_heartbeat_waits_for_whom_to_call_to_be_written_down(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A disk may take seconds for it: this one takes until the ledger has agreed on something else."""
    home = Home(tmp_path / "home")
    home.prepare()
    async with mesh_of(tmp_path, 1, voters=1) as mesh:
        (one,) = mesh.members

        def save_slowly(path: Path, content: MeshFile) -> None:
            trio.from_thread.run(propose)
            save_mesh_file(path, content)
            trio.from_thread.run_sync(saved.set)

        async def propose() -> None:
            await one.ledger.propose(token("meanwhile"), deadline=soon())

        saved = trio.Event()
        monkeypatch.setattr(in_step, "save_mesh_file", save_slowly)
        others: dict[str, Any] = dict.fromkeys(
            ("trust", "peers", "gossip", "keys", "events", "refusals", "change_signal", "fencing", "stop_with")
        )
        identity: Any = SimpleNamespace(node_id=one.node.id)
        mesh.nursery.start_soon(LedgerSync(identity=identity, home=home, ledger=one.ledger, **others).keep_mesh_file)
        with trio.fail_after(20):
            await saved.wait()
    kept = load_mesh_file(home)
    assert kept is not None and [member.node_id for member in kept.members] == [one.node.id]


def test_a_member_is_told_by_its_name_before_the_ledger_was_learnt() -> None:
    attic = member(2, "attic")
    events = EventLog(lambda: 0)
    others: dict[str, Any] = dict.fromkeys(
        ("identity", "home", "peers", "gossip", "keys", "refusals", "change_signal", "fencing", "stop_with")
    )
    ledger: Any = SimpleNamespace(state=SimpleNamespace(members={}))
    trust = TrustStore(trusted_peers({attic.node_id: attic}, frozenset()))
    in_step = LedgerSync(**others, ledger=ledger, events=events, trust=trust)
    in_step._handle_gossip(MemberAlive(attic.node_id, 1))
    assert [event.text for event in events.kept()] == ["attic is alive"]
