"""Turns the decrypted secrets of a replica into its environment variables."""

from __future__ import annotations

from collections.abc import Mapping

from daemon.config.config import split_address
from daemon.secrets.app_secrets import expand_app_secrets
from daemon.sql.sql_access import OWNER
from scheduler.manifest.manifest import DATABASE, ENGINE

URL = "DATABASE_URL"
"""The variable, and the file, by which an app finds its database; most frameworks look there."""


def role_of(app: str) -> str:
    """Return the name of an app's role and schema. No two apps share one, because app names have no underscore."""
    return "app_" + app.replace("-", "_")


def replica_variables(secrets: Mapping[str, str], sql_address: str) -> dict[str, str]:
    """Replace the database password with a URL and its parts, and the app's record with its variables.

    The URL has no `sslmode`. It would override the app's own `ssl` option in node-postgres, SQLAlchemy would pass it to
    drivers that reject it, and an app could not append a query of its own.
    """
    values = dict(secrets)
    database = next((values.pop(name) for name in secrets if name.startswith(ENGINE)), OWNER)
    for name in list(values):
        if name.startswith(DATABASE):
            role = role_of(name.removeprefix(DATABASE))
            password = values.pop(name)
            host, port = split_address(sql_address)
            values |= {
                URL: f"postgresql://{role}:{password}@{sql_address}/{database}",
                "FREECLOUD_DB_HOST": host,
                "FREECLOUD_DB_PORT": str(port),
                "FREECLOUD_DB_NAME": database,
                "FREECLOUD_DB_USER": role,
                "FREECLOUD_DB_PASSWORD": password,
            }
    return expand_app_secrets(values)
