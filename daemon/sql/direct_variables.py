"""Builds the variables with which a replica on a hosted node connects to an attached server itself. No I/O.

Source: PostgreSQL 15, section 34.15 (libpq's environment variables).
"""

from __future__ import annotations

from ipaddress import ip_address
from urllib.parse import quote

from daemon.sql.replica_secrets import URL, login_variables
from query.attached.address import CONNECT_S, Address
from scheduler.manifest.manifest import DATABASE_CA

LOCAL_SUFFIXES = (".local", ".localhost", ".lan", ".internal", ".home.arpa")


def direct_variables(address: Address) -> dict[str, str]:
    """Return the server's URL and its parts. Default parameters are left out, because some drivers reject them."""
    parameters = (
        ("sslmode", "PGSSLMODE", address.sslmode, "prefer"),
        ("channel_binding", "PGCHANNELBINDING", address.channel_binding, "prefer"),
        ("options", "PGOPTIONS", address.options, ""),
        ("application_name", "PGAPPNAME", address.application_name, ""),
        ("connect_timeout", "PGCONNECT_TIMEOUT", str(address.connect_s), str(CONNECT_S)),
    )
    chosen = [(name, variable, value) for name, variable, value, default in parameters if value != default]
    query = "&".join(f"{name}={quote(value, safe='')}" for name, _, value in chosen)
    user, password, database = (quote(part, safe="") for part in (address.user, address.password, address.database))
    variables = {URL: f"postgresql://{user}:{password}@{address.place}/{database}{'?' * bool(query)}{query}"}
    variables |= login_variables(address.host, address.port, address.database, address.user, address.password)
    variables |= {variable: value for _, variable, value in chosen}
    if address.roots and address.sslmode.startswith("verify-"):
        variables[DATABASE_CA] = address.roots
    return variables


def is_local_host(host: str) -> bool:
    """Return whether a host's spelling shows that it is on loopback or in a private network."""
    try:
        return not ip_address(host).is_global
    except ValueError:
        name = host.lower().removesuffix(".")
        return "." not in name or name.endswith(LOCAL_SUFFIXES)
