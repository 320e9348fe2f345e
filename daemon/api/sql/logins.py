"""`/v1/db/logins`: the address, roles and generated passwords with which PostgreSQL clients connect."""

from __future__ import annotations

import trio

from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.api.services import Services
from daemon.config.config import is_loopback
from daemon.documents.database import AppLogin, DatabaseLogins, DatabasePassword, QueryResult
from daemon.secrets.sealed_secrets import SealedSecrets
from daemon.sql.replica_secrets import role_of
from daemon.sql.sql_access import OWN_PASSWORD, OWNER, owners_password, tcp_address
from daemon.web.validation import schema
from mesh.errors import MissingError
from scheduler.manifest.manifest import DATABASE, decode_manifest
from scheduler.shared_databases import database_name

PASSWORD = schema(("role",), role="string")


async def list_logins(call: Call) -> DatabaseLogins:
    services, state = call.services, call.services.ledger.state
    apps: list[AppLogin] = []
    for name, app in sorted(state.apps.items()):
        release = state.releases.get((name, app.current))
        if release is not None and (manifest := decode_manifest(release.manifest)).database_app:
            role, database = role_of(manifest.database_app), database_name(state, manifest)
            apps.append({"app": name, "role": role, "database": database})
    address = services.addresses["sql"]
    host, port = tcp_address(address, services.config.advertise)
    return {"host": host, "port": port, "loopback": is_loopback(address), "apps": apps}


async def show_password(call: Call) -> DatabasePassword:
    services, role = call.services, (await json_of(call, PASSWORD))["role"]
    what, state = f"the role {role!r} has no generated password", services.ledger.state
    if role == OWNER:
        if await _owner_has_own_password(services):
            raise MissingError(what, why="its password was set with ALTER ROLE", hint="use that password")
        return {"password": owners_password(services.identity)}
    name = next((DATABASE + app for app in state.apps if role_of(app) == role), "")
    if name not in state.secrets:
        raise MissingError(what, why=f"it is neither {OWNER} nor the role of an app")
    return {"password": SealedSecrets(services.ledger, services.keys).plain(name).decode()}


async def _owner_has_own_password(services: Services) -> bool:
    from daemon.sql.queries import Query, carry_out

    rows: list[object] = []

    async def collect(part: QueryResult) -> None:
        rows.extend(part["rows"])
        await trio.lowlevel.checkpoint()

    await carry_out(services.home.sql_socket, Query(OWN_PASSWORD, None, OWNER, OWNER), collect)
    return bool(rows)


OPERATIONS = (
    Operation(
        "GET",
        "/v1/db/logins",
        "data",
        "Get the SQL address, and each app's role and database",
        list_logins,
        DatabaseLogins,
    ),
    Operation(
        "POST",
        "/v1/db/logins/password",
        "admin",
        "Get the generated password of the superuser or of an app's role",
        show_password,
        DatabasePassword,
        PASSWORD,
    ),
)
