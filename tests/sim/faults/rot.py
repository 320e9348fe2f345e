"""D4: one bit of what a machine has stored is not what was written; it is noticed at the next start, here at once.

Half of the time it is in a record's head within the newest segment, which is where a hole looks most like a torn tail.
"""

from __future__ import annotations

import random
import re

from tests.sim.faults.chance import outage, running
from tests.sim.world import World

RECORD = b"\xf5rec"
"""How a record of the log begins."""

HEAD_BYTES = 60

MISDIRECTED_SHARE = 0.2
"""How often the newest segment is overwritten with what belongs to the oldest."""


def strike(world: World, rng: random.Random) -> str | None:
    host = running(world, rng)
    if host is None or not world.may_lose_memory(host):
        return None
    files = [(name, inode) for name, inode in sorted(host.platter.names.items()) if len(inode.cached)]
    if not files:
        return None
    name, inode = rng.choice(files)
    offset, bit = rng.randrange(len(inode.cached)), rng.randrange(8)
    segments = [(name, inode) for name, inode in files if name.startswith("log/") and RECORD in inode.cached]
    if segments and rng.random() < 0.5:
        name, inode = segments[-1]
        heads = [found.start() for found in re.finditer(re.escape(RECORD), inode.cached)]
        offset = rng.choice(heads) + rng.randrange(HEAD_BYTES)
        if len(segments) > 1 and rng.random() < MISDIRECTED_SHARE:
            inode.cached[:] = segments[0][1].cached
    inode.flip(offset, bit)
    world.suspects.add(host.name)
    world.kill(host, "killed")
    world.start_later(host, outage(world, rng))
    return f"{host.name} {name} byte {offset} bit {bit}"
