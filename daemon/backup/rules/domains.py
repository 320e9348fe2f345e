"""Saves and restores custom domains. Their certificates are secrets."""

from __future__ import annotations

from collections.abc import Iterator

from consensus.ledger.ledger_domains import AddDomain, for_domains
from daemon.apps.domains.ownership import custom_domains
from daemon.backup.context import BackupContext
from daemon.backup.records import BackupRules, Fields, Record, Stage, Step, required
from daemon.backup.target import commit
from mesh.errors import FreecloudError


def _read(context: BackupContext) -> Iterator[Record]:
    state = context.core.ledger.state
    for name, app in sorted(custom_domains(state).items()):
        record = state.domains.records.get(name)
        by_command = record is not None and record.app == app and record.by_command
        yield "domain", {"name": name, "app": app, "by_command": by_command}


async def _restore(context: BackupContext, fields: Fields) -> list[str]:
    name, app = fields["name"], fields["app"]
    try:
        await commit(context.core, for_domains(AddDomain(name, app, fields["by_command"])))
    except FreecloudError as error:
        if error.stable_code != "domain.taken":
            raise
        return [f"domain {name} was not restored for app {app}: {error.what}"]
    return []


RULES = BackupRules(
    read={Stage.APPS: _read},
    steps={"domain": Step(_restore, required(name="string", app="string", by_command="boolean"))},
)
