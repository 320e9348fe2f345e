"""Keeps a migration that detection has inferred away from every database except the app's own in the mesh.

The node decides this for each release, because `apps set` can change the database without a new detection.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from dataclasses import replace

from daemon.apps.detection.database_steps import names_other_database
from daemon.apps.detection.first_tables import FIRST_TABLES
from daemon.deploys.components import AppComponents
from daemon.deploys.steps.tables import count_tables
from daemon.sql.replica_secrets import URL
from mesh.errors import FreecloudError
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


async def without_second_creation(services: AppComponents, draft: Draft) -> Draft:
    """Remove a command that creates the tables from the project's schema, unless the database is known to be empty."""
    manifest = draft.manifest
    is_chosen = "release_command" in dict(manifest.stored)
    if not manifest.release_command or is_chosen or FIRST_TABLES not in draft.written.text.splitlines():
        return draft
    try:
        if manifest.has_database and not await count_tables(services, manifest.name):
            return draft
        why = "the database has its tables; later changes of the schema are not applied"
    except FreecloudError as error:
        why = f"the database cannot be checked for tables: {error}"
    notice = f"the detected release command is not run, because {why}"
    return replace(draft, manifest=replace(manifest, release_command=""), notices=(*draft.notices, notice))
