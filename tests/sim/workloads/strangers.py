"""Somebody on the way who hears every datagram and sends what he likes, but has no key of this mesh.

He repeats, turns back, redirects, damages, and makes up. What he made up or damaged opens nowhere and leaves no trace;
what he repeats opens once (`checkers/openings.py`).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from gossip.encryption import ENCRYPTION_OVERHEAD_BYTES, DatagramCipher, GossipKey, KeyRing
from mesh.names import NodeId
from tests.sim.checkers.openings import Forged
from tests.sim.client import Clients
from tests.sim.identities import node_id
from tests.sim.workloads.workload import Workload, pick_weighted
from tests.sim.world import World

HEARD_MAX = 400
"""He keeps what he heard for a while, so that some of it is of starts and keys that are gone."""

TRICKS = (("repeat", 0.3), ("redirect", 0.1), ("turn back", 0.1), ("damage", 0.2), ("noise", 0.1), ("foreign", 0.2))


class Strangers(Workload):
    name = "strangers"

    def __init__(self, world: World, clients: Clients) -> None:
        super().__init__(world, clients)
        self._heard: deque[tuple[str, str, bytes]] = deque(maxlen=HEARD_MAX)
        world.network.overheard = self._heard

    def begin(self, names: list[str]) -> None:
        """One is bad enough."""
        super().begin(names[:1])

    def act(self, client: str, done: Callable[[], None]) -> None:
        if self._heard:
            source, target, datagram = self.rng.choice(self._heard)
            trick = pick_weighted(self.rng, TRICKS)
            match trick:
                case "repeat":
                    pass
                case "redirect":
                    target = self.rng.choice(list(self.world.hosts))
                case "turn back":
                    source, target = target, source
                case "damage":
                    datagram = self._damaged(datagram)
                case "noise":
                    datagram = Forged(self.rng.randbytes(self.rng.randint(0, 2 * ENCRYPTION_OVERHEAD_BYTES)))
                case _:
                    datagram = self._foreign(source)
            self.world.note(client, "stranger", f"{trick} {source} {target}")
            self.world.network.send(source, target, datagram)
        done()

    def _damaged(self, datagram: bytes) -> bytes:
        """One bit is another, or the end is missing."""
        if self.rng.random() < 0.3:
            return Forged(datagram[: self.rng.randrange(len(datagram))])
        place = self.rng.randrange(len(datagram))
        changed = datagram[place] ^ 1 << self.rng.randrange(8)
        return Forged(datagram[:place] + bytes((changed,)) + datagram[place + 1 :])

    def _foreign(self, source: str) -> bytes:
        """Sealed in order, with a key of another mesh: as this member, or as nobody here."""
        key = GossipKey(self.rng.randint(1, 40), self.rng.randbytes(32))
        me = node_id(self.rng.choice((source, "stranger")))
        seal = DatagramCipher(
            KeyRing((key,)), me=me, boot_counter=self.rng.randint(1, 9), boot_nonce=b"", is_member=_nobody
        )
        return Forged(seal.encrypt(0.0, b"let me in"))


def _nobody(node: NodeId) -> bool:
    """He opens nothing."""
    return False
