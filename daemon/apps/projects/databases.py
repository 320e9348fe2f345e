"""Decides which managed PostgreSQL databases a project's checkpoint saves, and its rollback may restore. No I/O."""

from __future__ import annotations

from collections.abc import Collection

from consensus.ledger.ledger_state import LedgerState
from scheduler.shared_databases import apps_on_database, databases_in_use


def project_databases(state: LedgerState, apps: Collection[str]) -> dict[str, str]:
    """Map each database that these apps own or use to one of them. Those of other apps are left out."""
    found = {}
    for name, database in sorted(state.postgres.databases.items()):
        users = [app for app in apps if name in databases_in_use(state, app)]
        if database.app in apps:
            found[name] = database.app
        elif users and database.app not in state.apps:
            found[name] = min(users)
    return found


def outside_users(state: LedgerState, name: str, members: Collection[str]) -> list[str]:
    """List the apps that own or use a database, and are not among a project's members."""
    users = {*apps_on_database(state, name), state.postgres.databases[name].app}
    return sorted(app for app in users if app in state.apps and app not in members)
