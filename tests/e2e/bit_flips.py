"""Flips bits in the state directory of a stopped node, as an ageing disk does."""

from __future__ import annotations

import random
from pathlib import Path

from daemon.config.home import Home
from tests.e2e.cluster import Daemon, forget

FOLDERS = ("log", "snapshots", "parts", "chunks", "shards")
"""All that a node remembers of the mesh and keeps for it."""


def rot(home: Path, rng: random.Random, flips: int) -> list[str]:
    """Flip so many bits, anywhere; returns the files that were hit, by their paths in the home."""
    files = [path for folder in FOLDERS for path in sorted((home / folder).rglob("*")) if path.is_file()]
    files = [path for path in files if path.stat().st_size]
    hit = set()
    for _ in range(flips):
        path = rng.choice(files)
        with path.open("r+b") as file:
            place = rng.randrange(path.stat().st_size)
            file.seek(place)
            (byte,) = file.read(1)
            file.seek(place)
            file.write(bytes((byte ^ 1 << rng.randrange(8),)))
        hit.add(str(path.relative_to(home)))
    return sorted(hit)


def start_again(node: Daemon) -> str:
    """Start it as a service manager does; returns "", or what it said if it needed a hand, which it was given.

    Raises:
        AssertionError: It does not start with an emptied disk either.
    """
    done = node.up()
    if done.status == 0:
        return ""
    said = done.err.strip()
    forget(node)  # so that the rounds after this one are counted, too
    again = node.up()
    assert again.status == 0, f"{said}\n{again.err}\n{Home(node.home).daemon_log.read_text()[-3000:]}"
    return said
