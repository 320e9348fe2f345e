"""Turns the decrypted secrets of a replica into its environment variables."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping

from daemon.config.config import split_address
from daemon.secrets.app_secrets import expand_app_secrets
from daemon.sql.sql_access import OWNER
from scheduler.manifest.manifest import DATABASE, DATABASE_CA, DIRECT, ENGINE, LIBPQ_VARIABLES

URL = "DATABASE_URL"
"""The variable, and the file, by which an app finds its database; most frameworks look there."""

PARTS = ("FREECLOUD_DB_HOST", "FREECLOUD_DB_PORT", "FREECLOUD_DB_NAME", "FREECLOUD_DB_USER", "FREECLOUD_DB_PASSWORD")

SYSTEM_ROOTS = ("/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/cert.pem", "/etc/ssl/cert.pem")
"""libpq before version 16 cannot find the system's CA certificates, nor can the one in psycopg's wheels."""


def role_of(app: str) -> str:
    """Return the name of an app's role and schema. No two apps share one, because app names have no underscore."""
    return "app_" + app.replace("-", "_")


def replica_variables(secrets: Mapping[str, str], sql_address: str) -> dict[str, str]:
    """Replace the database password with a URL and its parts, and the app's record with its variables.

    The URL has no `sslmode`. It would override the app's own `ssl` option in node-postgres, SQLAlchemy would pass it to
    drivers that reject it, and an app could not append a query of its own.

    A `DIRECT` secret holds the variables of the attached server itself, or is empty if the replica uses the SQL port.
    """
    values = dict(secrets)
    database = next((values.pop(name) for name in secrets if name.startswith(ENGINE)), OWNER)
    direct = next((values.pop(name) for name in secrets if name.startswith(DIRECT)), None)
    for name in list(values):
        if name.startswith(DATABASE):
            role = role_of(name.removeprefix(DATABASE))
            password = values.pop(name)
            values[URL] = f"postgresql://{role}:{password}@{sql_address}/{database}"
            parts = login_variables(*split_address(sql_address), database, role, password)
            values |= {part: value for part, value in parts.items() if part in PARTS or direct is not None}
    if direct:
        values |= _with_system_roots(json.loads(direct))
    return expand_app_secrets(values)


def login_variables(host: str, port: int, database: str, user: str, password: str) -> dict[str, str]:
    """Return the parts of a URL, under the mesh's names and under libpq's."""
    parts = host, str(port), database, user, password
    return dict(zip((*PARTS, *LIBPQ_VARIABLES), parts * 2, strict=True))


def _with_system_roots(variables: dict[str, str]) -> dict[str, str]:
    if variables.get("PGSSLMODE") != "verify-full" or DATABASE_CA in variables:
        return variables
    return variables | {"PGSSLROOTCERT": next(filter(os.path.isfile, SYSTEM_ROOTS), "system")}
