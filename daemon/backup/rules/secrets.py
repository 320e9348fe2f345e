"""Saves and restores users' secrets, and the internal ones that their features declare as copied."""

from __future__ import annotations

import base64
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import partial

from consensus.ledger.ledger_entries import NO_SECRET, PutSecret
from daemon.backup.context import BackupContext
from daemon.backup.records import BackupRules, Fields, Record, Stage, Step, as_text, omitted, required
from daemon.backup.secret_kinds import Treatment, treatment_of
from daemon.backup.target import commit
from daemon.monitoring.export.messages import RECORD as DESTINATIONS
from daemon.secrets.app_secrets import AppSecrets
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.errors import DamagedError, UsageError


def _read(treatment: Treatment, context: BackupContext) -> Iterator[Record]:
    core = context.core
    sealed = SealedSecrets(core.ledger, core.keys)
    for name, record in sorted(core.ledger.state.secrets.items()):
        if treatment_of(name, context.secret_kinds) is treatment:
            try:
                yield "secret", {"name": name, "value": as_text(sealed.plain(name)), "updated_ms": record.updated_ms}
            except DamagedError:
                yield omitted(name, "it cannot be decrypted")


def _warn_of_unknown(context: BackupContext) -> Iterator[Record]:
    for name in context.core.ledger.state.secrets:
        if treatment_of(name, context.secret_kinds) is None:
            yield omitted(name, "this version does not know its kind")


async def _restore(context: BackupContext, fields: Fields) -> list[str]:
    name, value = fields["name"], base64.b64decode(fields["value"], validate=True)
    if treatment_of(name, context.secret_kinds) not in (Treatment.BEFORE_APPS, Treatment.AFTER_APPS):
        raise UsageError(f"cannot restore the secret {name[:80]!r}", why="backups do not copy secrets of this kind")
    known = context.core.ledger.state.secrets.get(name)
    sealed = SealedSecrets(context.core.ledger, context.core.keys)
    # Removing the last destination leaves an empty record.
    if known is None or (name == DESTINATIONS and not sealed.plain(name)):
        record = replace(sealed.seal(name, value), updated_ms=fields["updated_ms"])
        await commit(context.core, PutSecret(record, known.mark if known else NO_SECRET))
    if name == DESTINATIONS and value:
        return ["this mesh sends to the old mesh's telemetry destinations; in a drill, see `freecloud telemetry list`"]
    return []


async def _contents(context: BackupContext) -> dict[str, Iterable[str]]:
    ledger = context.core.ledger
    return {
        "secrets": [name for name in ledger.state.secrets if ":" not in name],
        "secrets of apps": AppSecrets(ledger, SealedSecrets(ledger, context.core.keys)).apps(),
    }


RULES = BackupRules(
    read={
        Stage.SECRETS: partial(_read, Treatment.BEFORE_APPS),
        Stage.LATE_SECRETS: partial(_read, Treatment.AFTER_APPS),
        Stage.LAST: _warn_of_unknown,
    },
    steps={"secret": Step(_restore, required(name="string", value="string", updated_ms="integer"))},
    contents=_contents,
)
