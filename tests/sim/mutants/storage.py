"""Planted bugs of storage: our own."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from consensus.ledger.ledger_entries import Result
from consensus.ledger.ledger_facts import Context
from query.store.lock_epochs import LockEpochs
from query.store.rows import Rows, RowTables
from storage.index.index_entries import DeleteObject, VersionRecord
from storage.replication.placement import ChunkPlacement
from tests.sim.mutants.mutant import Mutant, replacing
from tests.tools.index_model import Bucket, IndexModel, Pasts

Made = Callable[..., Any]


def _whatever_is_there(original: Made) -> Made:
    def delete(self: IndexModel, change: DeleteObject, context: Context) -> Result:
        result: Result = original(self, replace(change, if_match=()), context)
        return result

    return delete


def _one_will_do(original: Made) -> Made:
    return lambda self, name, seated, copies: copies >= 1


def _forgetting_the_first(original: Made) -> Made:
    def kept(self: IndexModel, bucket: Bucket, key: str) -> tuple[Pasts, VersionRecord | None]:
        pasts, gone = original(self, bucket, key)
        return pasts[1:], gone

    return kept


def _whoever_has_changed_it(original: Made) -> Made:
    def change(self: RowTables, text: str, rows: Rows) -> None:
        self._state.run_each(text, rows)

    return change


def _whoever_kept_them(original: Made) -> Made:
    return lambda self, oid, reliance: oid > 0 and original(self, oid, reliance)


MUTANTS: tuple[Mutant, ...] = (
    Mutant(
        106,
        "a delete forgets its condition",
        replacing(IndexModel, "_delete", _whatever_is_there),
        workloads=("objects",),
        checkers=("wgl", "witness"),
    ),
    Mutant(
        107,
        "a piece is called kept as soon as one node has it",
        replacing(ChunkPlacement, "is_safe", _one_will_do),
        workloads=("pieces",),
        checkers=("pieces",),
    ),
    Mutant(
        108,
        "an object's first version goes with the next",
        replacing(IndexModel, "_kept", _forgetting_the_first),
        workloads=("objects",),
        checkers=("laws",),
    ),
    Mutant(
        109,
        "a row that was changed meanwhile is passed over",
        replacing(RowTables, "_change_each", _whoever_has_changed_it),
        workloads=("transfers",),
        checkers=("once",),
    ),
    Mutant(
        110,
        "a reference of another tenure is passed over",
        replacing(LockEpochs, "_is_overtaken", _whoever_kept_them),
        workloads=("transfers",),
        checkers=("once",),
    ),
)
