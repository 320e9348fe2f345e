"""Nodes that start again: with their memory, without it, with an older one, or in an older version."""

from __future__ import annotations

from collections.abc import Callable

from consensus.ledger.ledger_entries import MarkRelearned, RegisterBoot
from consensus.ledger.records import BootMark
from tests.sim.tales.telling import STORE, Scene, Tale, invites, joins, step

OTHER_STORE = bytes(15) + b"\x01"


def starts(
    counter: int,
    *,
    nonce: int = 0,
    follows: int = 0,
    store: bytes = STORE,
    is_new: bool = False,
    copied: bool = False,
    of: str = "a",
) -> Callable[[Scene], RegisterBoot]:
    """This guest registers a start that follows on another one, or, in an older version, doesn't say on which."""
    known = (BootMark(STORE, follows, bytes(8)),) if follows else ()
    boot = BootMark(store, counter, nonce.to_bytes(8, "big"))
    return lambda scene: RegisterBoot(scene.guest(of), boot, is_new, known, copied)


TALES: dict[str, Tale] = {
    "a daemon of an older version": (
        step(invites()),
        step(joins()),
        step(starts(3), "restarted", who="a"),
        step(starts(3), "same", who="a"),
        step(starts(2), "fenced.old", who="a"),
        step(starts(3, nonce=1), "fenced.clone", who="a"),
    ),
    "a home that went back": (
        step(invites()),
        step(joins()),
        step(starts(2, follows=1), "restarted", who="a"),
        step(starts(4, follows=3), "fenced.old", who="a"),
        step(starts(3, follows=2, copied=True), "fenced.old", who="a"),
    ),
    "a log that is lost": (
        step(invites()),
        step(joins()),
        step(starts(1, store=OTHER_STORE), "fenced.store", who="a"),
        step(starts(1, store=OTHER_STORE, is_new=True), "new-store", who="a"),
        step(lambda scene: MarkRelearned(scene.guest())),
    ),
    "a start of somebody else": (
        step(invites()),
        step(joins()),
        step(starts(2), "fenced.foreign"),
        step(starts(2, of="b"), "fenced.removed"),
    ),
}
