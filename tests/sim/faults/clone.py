"""D6: two machines run from one home: it was copied at some moment, while the node ran or when it was dead.

The copy is started at any moment, beside its original or at the same instant; or the original is gone, and two copies
of it are started at once. Which of them may stay is the business of the peers and the ledger.
"""

from __future__ import annotations

import random

from tests.sim.faults.chance import outage
from tests.sim.host import Host
from tests.sim.platter import Platter
from tests.sim.world import World


def strike(world: World, rng: random.Random) -> str | None:
    hosts = [host for host in world.faultable() if host.process is not None and _may_be_copied(world, host)]
    if not hosts:
        return None
    host = rng.choice(hosts)
    delay = outage(world, rng)
    copied = host.platter.copy(world.new_place())
    shape = rng.choice(("beside", "at once", "two of them"))
    if shape != "beside":
        world.kill(host, "killed")
        if shape == "two of them":
            world.suspects.add(host.name)
            world.replace_disk(host, host.platter.copy(world.new_place()), "a copy of it")
        world.start_later(host, delay)
    world.agenda.after(delay, _begin, world, host.name, copied)
    return f"{host.name} {shape}, after {delay:.2f} s"


def _may_be_copied(world: World, host: Host) -> bool:
    return host.name not in world.copies and not host.faults.lying and world.may_lose_memory(host)


def _begin(world: World, name: str, copied: Platter) -> None:
    host = world.hosts[name]
    if name not in world.calm_core and name not in world.copies and not host.gone and world.may_lose_memory(host):
        world.run_copy(host, copied)
