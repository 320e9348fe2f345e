"""Keeps a migration that detection has inferred away from every database except the app's own in the mesh.

The node decides this for each release, because `apps set` can change the database without a new detection.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from dataclasses import replace

from consensus.ledger.records import Release
from daemon.apps.detection.database_steps import names_other_database
from daemon.apps.detection.first_tables import FIRST_TABLES, PRISMA_PUSH, creates_file_tables
from daemon.deploys.components import AppComponents
from daemon.deploys.steps.schema_changes import changed_file, has_tables_of
from daemon.deploys.steps.tables import count_tables
from daemon.sql.replica_secrets import URL
from mesh.errors import FreecloudError, RefusedError
from scheduler.manifest.drafts import Draft
from scheduler.manifest.servers import SERVERS, further_variables

_SECRET_ADDRESS = re.compile(r"\w*(DB|DATABASE|POSTGRES|PG|SQL)\w*(URL|URI|DSN|HOST|SERVER)|DIRECT_URL")


def without_foreign_migration(draft: Draft, secrets: Mapping[str, str]) -> Draft:
    """Remove the inferred release command if it could reach another database, and say how to run it there.

    Args:
        secrets: The app's own secrets, as the release gets them.
    """
    manifest = draft.manifest
    if not manifest.release_command or "release_command" in dict(manifest.stored):
        return draft
    servers = {key: app for key, app in manifest.servers if "database" in SERVERS[key].parts}
    given = {name for key in servers for name in (SERVERS[key].url_variable, *further_variables(manifest, key))}
    variables = {**dict(manifest.env), **secrets}
    given |= {name for name, value in variables.items() if value in servers.values()}
    given |= {URL} if manifest.has_database else set()
    others = [name for name, value in variables.items() if name not in given and names_other_database(name, value)]
    others += filter(_SECRET_ADDRESS.fullmatch, manifest.secrets)  # the values of mesh-wide secrets are not read here
    if manifest.engine or not (manifest.has_database or servers):
        why = "the app does not use a database of its own in the mesh"
    elif others:
        why = f"{others[0]} may name another database"
    else:
        return draft
    setting = shlex.quote(f"release_command={manifest.release_command}")
    cure = f"to run it, use `freecloud apps set {manifest.name} {setting}`"
    notice = f"the detected migration is not run, because {why}; {cure}"
    return replace(draft, manifest=replace(manifest, release_command=""), notices=(*draft.notices, notice))


async def without_second_creation(services: AppComponents, draft: Draft, bundle: str | None) -> Draft:
    """Remove a command that creates the tables from the project's schema, if the database has them already.

    Args:
        bundle: The release's source; None for that of the current release.

    Raises:
        RefusedError: The schema has changed, and the command cannot apply that safely.
    """
    manifest = draft.manifest
    is_chosen = "release_command" in dict(manifest.stored)
    if not manifest.release_command or is_chosen or FIRST_TABLES not in draft.written.text.splitlines():
        return draft
    try:
        if manifest.has_database and not await count_tables(services, manifest.name):
            return draft
        why = "the database has its tables"
    except FreecloudError as error:
        why = f"the database cannot be checked for tables: {error}"
    applied = has_tables_of(services.ledger.state, manifest.name)
    changed = await _changed_since(services, draft, applied or draft.base, bundle)
    if PRISMA_PUSH in manifest.release_command and manifest.has_database and (changed or applied is None):
        notice = "the release command applies the schema to the existing tables; it fails if that would drop data"
        return replace(draft, notices=(*draft.notices, notice))
    if changed:
        raise _refusal(manifest.name, changed, "release_command")
    notice = f"the detected release command is not run, because {why}"
    return replace(draft, manifest=replace(manifest, release_command=""), notices=(*draft.notices, notice))


async def check_file_schema(services: AppComponents, draft: Draft, bundle: str | None) -> None:
    """Refuse a changed schema if the start command creates tables only in an empty SQLite file, which is kept."""
    manifest = draft.manifest
    if creates_file_tables(manifest.command) and not manifest.discards_files:
        applied = has_tables_of(services.ledger.state, manifest.name)
        if changed := await _changed_since(services, draft, applied, bundle):
            raise _refusal(manifest.name, changed, "command")


async def _changed_since(services: AppComponents, draft: Draft, earlier: Release | None, bundle: str | None) -> str:
    if earlier is None or draft.base is None:
        return ""
    return await changed_file(services, earlier.bundle, bundle or draft.base.bundle)


def _refusal(app: str, file: str, key: str) -> RefusedError:
    return RefusedError(
        f"cannot deploy {app}",
        why=f"the schema in {file} has changed, and the project has no migrations that change the existing tables",
        hint=f"add migrations, or name a command that changes them with `freecloud apps set {app} {key}=...`",
        code="deploy.schema-changed",
    )
