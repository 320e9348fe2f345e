"""Linearizability by witness: the revisions that replies carry name the order; check that it is a legal one.

Every answered operation carries a ledger index: a write that of its entry, a read that of the state it saw. Put in
that order (a write before the reads of its own revision), the history must make sense on a sequential register, and
it must not contradict real time: no operation may start after one with a higher revision ended. Exact for what the
replies claim, in O(n log n); a cluster whose revisions lie consistently is caught by `wgl`.

A write on a condition that was done is a read as well: it says what the register held.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from math import inf

from tests.sim.checkers.violation import Violation
from tests.sim.history import Operation, Outcome

ABSENT = ""
"""What a read of a key that was never written returns."""


def check_witness(operations: Iterable[Operation]) -> int:
    """Check the registers' reads and writes; returns how many operations were witnessed.

    An unknown write takes part with the revision that the agreed log gave it (the world looks it up), and without
    an end. One that has none may still surface at the first read that returns it: the log may have been cut off.
    """
    by_slot: dict[int, list[Operation]] = {}
    for operation in operations:
        if operation.kind in ("write", "read"):
            # That there is no group is the ledger's word, and comes before all that is ever done in that group.
            is_before = operation.slot and not operation.group and operation.kind == "read"
            by_slot.setdefault(operation.slot, []).append(replace(operation, revision=0) if is_before else operation)
    return sum(map(_check_one_log, by_slot.values()))


def _check_one_log(known: list[Operation]) -> int:
    """Each group counts its own revisions."""
    placed = [o for o in known if o.outcome is Outcome.DONE or (_is_unknown_write(o) and o.revision)]
    ordered = sorted(placed, key=lambda o: (o.revision, o.kind == "read", o.number))
    _check_real_time(ordered)
    _check_values(ordered, [o for o in known if _is_unknown_write(o) and not o.revision])
    return len(ordered)


def _is_unknown_write(operation: Operation) -> bool:
    return operation.kind == "write" and operation.outcome in (Outcome.UNKNOWN, Outcome.OPEN)


def _check_real_time(ordered: list[Operation]) -> None:
    # Backwards, keeping the earliest end among higher revisions: whoever starts after it contradicts real time.
    earliest_end, whose = inf, None
    group: list[Operation] = []
    for operation in reversed(ordered):
        if group and group[-1].revision != operation.revision:
            for other in group:
                if other.end < earliest_end:
                    earliest_end, whose = other.end, other
            group = []
        if operation.start > earliest_end and whose is not None:
            raise Violation(
                "witness",
                f"operation {operation.number} ({operation.kind} of {operation.key}) started at {operation.start:.4f} "
                f"and has revision {operation.revision}, though operation {whose.number} had ended at "
                f"{whose.end:.4f} with revision {whose.revision}",
            )
        if operation.kind == "write":
            for other in group:
                if other.kind == "write":
                    raise Violation("witness", f"writes {operation.number} and {other.number} have one revision")
                if other.end < operation.start:
                    raise Violation("witness", f"read {other.number} ended before write {operation.number} began")
        group.append(operation)


def _check_values(ordered: list[Operation], unplaced: list[Operation]) -> None:
    values: dict[str, str] = {}
    maybe = {(o.key, o.argument): o for o in unplaced}
    for operation in ordered:
        is_write = operation.kind == "write"
        seen = operation.expected if is_write else operation.answer
        held = values.get(operation.key, ABSENT)
        if seen not in (None, held):
            surfacing = maybe.pop((operation.key, seen), None)
            if surfacing is None or surfacing.start > operation.end:
                raise Violation(
                    "witness",
                    f"{operation.kind} {operation.number} of {operation.key} at revision {operation.revision} "
                    f"{'was for' if is_write else 'returned'} {seen!r}, the register held {held!r}",
                )
            values[operation.key] = seen
        if is_write:
            values[operation.key] = operation.argument
