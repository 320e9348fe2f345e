"""D6: an older copy of a home comes back in its place: a restored backup, or a snapshot of a virtual machine.

A backup is told by its place, whatever happened since. A snapshot below the file system is told by the thread of
starts: the node is started anew once or twice after it, and all others learn of that. One of the present start looks
like the present start to everybody (docs/design/consensus.md).
"""

from __future__ import annotations

import random

from tests.sim.faults.chance import outage, running
from tests.sim.platter import Platter
from tests.sim.world import World

LOOK_S = 0.25
WAIT_S_MAX = 15.0


def strike(world: World, rng: random.Random) -> str | None:
    host = running(world, rng)
    if host is None or host.faults.lying or not world.may_lose_memory(host):
        return None
    is_backup = rng.random() < 0.6
    copied = host.platter.copy(world.new_place() if is_backup else host.platter.place)
    starts = rng.randint(0 if is_backup else 1, 2)
    for turn in range(starts):
        world.agenda.after(turn * 1.5, _restart, world, host.name)
    later = starts * 1.5 + (outage(world, rng) if is_backup else 0.0)
    lives = 0 if is_backup else host.lives
    until = world.agenda.now + WAIT_S_MAX
    world.agenda.after(later, _return, world, host.name, copied, outage(world, rng), until, lives)
    return f"{host.name}, a {'backup' if is_backup else 'snapshot'}, {starts} starts later"


def _restart(world: World, name: str) -> None:
    if name not in world.calm_core:
        world.kill(world.hosts[name], "killed")
        world.start_later(world.hosts[name], 0.1)


def _return(world: World, name: str, copied: Platter, delay: float, until: float, life: int) -> None:
    """Put the copy in the home's place; a snapshot only once the others could tell."""
    host = world.hosts[name]
    if name in world.calm_core or host.gone or world.agenda.now > until:
        return
    can_tell = not life or (host.lives != life and world.rollback_would_show(host))
    if not can_tell or not world.may_lose_memory(host):
        world.agenda.after(LOOK_S, _return, world, name, copied, delay, until, life)
        return
    world.suspects.add(name)
    world.kill(host, "killed")
    world.replace_disk(host, copied, "an old copy of it")
    world.start_later(host, delay)
