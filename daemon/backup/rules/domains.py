"""Saves and restores custom domains. Their certificates are secrets."""

from __future__ import annotations

from collections.abc import Iterator

from consensus.ledger.features.domains import AddDomain, for_domains
from daemon.apps.domains.ownership import appless_domains, custom_domains, dashboard_domain
from daemon.backup.context import BackupContext
from daemon.backup.records import BackupRules, Fields, Record, Stage, Step
from daemon.backup.target import commit
from daemon.web.validation import schema
from mesh.errors import FreecloudError

FLAGS = ("hooks", "dashboard", "inside", "reserved")
FIELDS = schema(
    ("name", "app", "by_command"),
    name="string",
    app="string",
    by_command="boolean",
    redirect="string",
    **dict.fromkeys(FLAGS, "boolean"),
)


def _read(context: BackupContext) -> Iterator[Record]:
    state = context.core.ledger.state
    for name, app in sorted(custom_domains(state).items()):
        record = state.domains.records.get(name)
        by_command = record is not None and record.app == app and record.by_command
        yield "domain", {"name": name, "app": app, "by_command": by_command}
    for name, each in sorted(appless_domains(state).items()):
        flags = dict(zip(FLAGS, (each.is_hooks, each.is_dashboard, each.is_inside, each.is_reserved), strict=True))
        yield "domain", {"name": name, "app": "", "by_command": True, "redirect": each.redirect, **flags}


async def _restore(context: BackupContext, fields: Fields) -> list[str]:
    name, app = fields["name"], fields["app"]
    if fields.get("reserved") and dashboard_domain(context.core.ledger.state, name):
        return []  # the new mesh serves its dashboard there
    flags = (bool(fields.get(flag)) for flag in FLAGS)
    wanted = AddDomain(name, app, fields["by_command"], fields.get("redirect") or "", *flags)
    try:
        await commit(context.core, for_domains(wanted))
    except FreecloudError as error:
        if error.stable_code != "domain.taken":
            raise
        owner = f" for app {app}" if app else ""
        return [f"domain {name} was not restored{owner}: {error.what}"]
    return []


RULES = BackupRules(
    read={Stage.APPS: _read},
    steps={"domain": Step(_restore, FIELDS)},
)
