"""Runs commands that may take minutes and must succeed."""

from __future__ import annotations

from tests.e2e.cluster import Daemon, Done, freecloud

COMMAND_S = 900.0


def run(node: Daemon, *words: object) -> Done:
    done = freecloud(
        *map(str, words),
        home=node.home,
        timeout=COMMAND_S,
        prefix=node.prefix,
        extra=node.environment,
        command=node.command,
    )
    assert done.status == 0, f"`{' '.join(map(str, words))}` on {node.name} failed:\n{(done.out + done.err)[-4000:]}"
    return done
