"""The connection URLs and password with which the node's owner logs in to the SQL database as superuser.

The unix socket authenticates the owner by uid. TCP clients need a password, which is derived from this node's identity.
It is written to a file only when the URL is requested.
"""

from __future__ import annotations

import os
from pathlib import Path
from urllib.parse import quote, urlencode

from daemon.config.config import is_loopback, is_unspecified, split_address
from daemon.config.home import SQL_PORT, Home
from mesh.security.identity import Identity

OWNER = "freecloud"
"""The superuser, and the database that there is from the beginning."""


SQL_TLS = "sql-tls"
"""What the key for clients from other machines is derived for."""

OWN_PASSWORD = """\
SET freecloud.read_level = local;
SELECT 1 FROM pg_catalog.pg_authid WHERE rolname = session_user AND rolpassword IS NOT NULL"""
"""Returns a row if the role was given a password, which replaces the derived one."""


def owners_password(identity: Identity) -> str:
    """Of this node's owner, the same at each start."""
    return identity.derive_key("sql-password").hex()


def socket_url(home: Home) -> str:
    """The address for clients on this machine that belong to the node's owner."""
    place = urlencode({"host": home.sql, "port": SQL_PORT, "user": OWNER}, quote_via=quote, safe="/")
    return f"postgresql:///{OWNER}?{place}"


def here(address: str) -> str:
    """Where programs of this machine find what listens there."""
    return f"127.0.0.1:{split_address(address)[1]}" if is_unspecified(address) else address


def tcp_address(address: str, advertised: str | None) -> tuple[str, int]:
    """Return the host and port at which clients reach a database that listens at `address`."""
    host, port = split_address(address)
    if is_unspecified(address):
        host = split_address(advertised)[0] if advertised else "127.0.0.1"
    return host, port


def tcp_url(home: Home, identity: Identity, address: str, advertised: str | None) -> str:
    """The address by TCP. Writes the files that it names: the password, and beyond loopback the certificate, by which
    a client elsewhere knows this node.

    Args:
        address: Where the database listens.
        advertised: Where others reach this node, if its owner has said so.
    """
    host, port = tcp_address(address, advertised)
    password = home.sql / "password"
    _write(password, f"*:*:*:{OWNER}:{owners_password(identity)}\n")
    url = f"postgresql://{OWNER}@{f'[{host}]' if ':' in host else host}:{port}/{OWNER}?passfile={quote(str(password))}"
    if is_loopback(address):
        return url
    certificate = home.sql / "certificate.pem"
    _write(certificate, identity.derive_pem(SQL_TLS).partition("-----BEGIN PRIVATE KEY")[0])
    return f"{url}&sslmode=verify-ca&sslrootcert={quote(str(certificate))}"


def _write(path: Path, text: str) -> None:
    with open(path, "w", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        file.write(text)
