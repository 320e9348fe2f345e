"""The seed that caught each planted bug; written by `python -m tests.sim.hunt --keep`."""

from __future__ import annotations

from tests.sim.mutants.mutant import Kept

KEPT: dict[str, Kept] = {
    "vote not fsynced": Kept(1, 1.0, "one-leader"),
    "append acknowledged before fsync": Kept(10, 0.25, "committed"),
    "old-term entry committed by counting": Kept(36, 0.25, "committed"),
    "no-op skipped": Kept(193, 0.25, "witness"),
    "lease from receive time": Kept(3, 0.5, "witness"),
    "learner counted in quorum": Kept(4, 1.0, "liveness"),
    "joint change with one majority": Kept(44, 0.5, "committed"),
    "truncate on short append": Kept(29, 0.5, "liveness"),
    "term of a compacted index is 0": Kept(11, 0.25, "liveness"),
    "snapshot without sessions": Kept(3, 0.25, "replica-state"),
    "read round acknowledged by any answer": Kept(7, 0.25, "witness"),
    "removed peer's acknowledgement counts": Kept(8, 0.25, "liveness"),
    "fsync error retried": Kept(8, 0.5, "once"),
    "torn-tail rule applied mid-log": Kept(40, 0.25, "one-leader"),
    "refutation dropped": Kept(1, 1.0, "gossip"),
    "alive accepted at equal incarnation": Kept(1, 1.0, "gossip-order"),
    "one accuser counts thrice": Kept(2, 1.0, "gossip-order"),
    "local health never falls": Kept(3, 1.0, "gossip"),
    "replicas in one zone": Kept(5, 0.25, "placed"),
    "down moves replicas without out": Kept(5, 0.25, "patience"),
    "stale assignment applied after a newer one": Kept(4, 0.25, "exclusive"),
    "invite use checked outside apply": Kept(1, 0.25, "laws"),
    "a new store votes at once": Kept(3, 0.25, "committed"),
    "vote for any log": Kept(11, 0.25, "committed"),
    "a retry runs again": Kept(48, 1.0, "laws"),
    "an exclusive app moves at once": Kept(4, 0.25, "exclusive"),
    "voters forget what they promised": Kept(6, 0.25, "witness"),
    "a delete forgets its condition": Kept(10, 0.25, "witness"),
    "a piece is called kept as soon as one node has it": Kept(1, 0.25, "pieces"),
    "an object's first version goes with the next": Kept(10, 0.5, "laws"),
    "a row that was changed meanwhile is passed over": Kept(2, 0.25, "once"),
    "a reference of another tenure is passed over": Kept(7, 1.0, "once"),
}
