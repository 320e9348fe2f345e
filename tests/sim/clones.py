"""Two running boots of one node, which each peer treats by the rule of `mesh.link.clones`.

A real peer that is linked to one boot and is dialled by another probes the older one. Here a peer checks at each of its
periodic steps whether it could have a link with both. Until then it may hear either.
"""

from __future__ import annotations

from consensus.ledger.records import BootMark
from mesh.errors import FencedError
from mesh.link.clones import LIVENESS_PING_S, older_wins, rejection_reason
from mesh.link.close_reason import Reason
from mesh.link.hello import Hello
from mesh.names import MeshId
from tests.sim.host import Host
from tests.sim.identities import node_id
from tests.sim.world import World


def judge(world: World, witness: str, named: dict[str, bytes]) -> None:
    """Let the one go, of each two live starts that this node hears, that may not stay.

    Args:
        world: Where they live.
        witness: The node that looks.
        named: The nonce of the start that the ledger names, as far as the witness has applied it, by name.
    """
    for name in [name for name in world.copies if name != witness]:
        twins = [host for host in (world.hosts[name], world.copies[name]) if host.process is not None]
        is_linked = world.network.is_open(witness, name) and world.network.is_open(name, witness)
        if len(twins) < 2 or not is_linked or any(host.frozen for host in twins):
            continue
        old, new = sorted(twins, key=lambda host: host.started_at)
        if world.agenda.now < new.started_at + LIVENESS_PING_S:
            continue
        stays, goes = (old, new) if older_wins(_hello(old), _hello(new), named.get(name, b"")) else (new, old)
        reason = rejection_reason(_hello(stays), named.get(name, b""))
        what = "taken this node's place" if reason is Reason.REPLACED else "been here first"
        world.end(goes, FencedError(f"another copy of this home has {what}, says {witness}", code="fenced.clone"))


def _hello(host: Host) -> Hello:
    boot = None if host.process is None else host.process.start_mark()
    assert isinstance(boot, BootMark)
    return Hello(MeshId(""), node_id(host.name), 1, 0, boot.store_id, boot.counter, boot.nonce, "", 1, ())
