"""Chooses the nodes and the token of a client, and builds the paths of requests."""

from __future__ import annotations

import socket
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote, urlsplit

from freecloud import _environment as environment
from freecloud._shared.client import DEFAULT_PORT, LOOPBACK
from freecloud._trust import Token
from freecloud.errors import TokenError, UsageError


class Address(NamedTuple):
    """A node's URL, or the unix socket of the local node."""

    url: str
    socket_path: str | None = None

    def __str__(self) -> str:
        return self.socket_path or self.url


def resolve(
    nodes: str | Sequence[str] | None, token: str | None, home: str | Path | None
) -> tuple[list[Address], Token | None]:
    """Apply the defaults of the CLI's environment variables."""
    if nodes is not None and home is not None:
        raise UsageError("give addresses or a home, not both")
    named = environment.node(nodes if nodes is None or isinstance(nodes, str) else ",".join(nodes), home)
    if not named:
        if token is not None:
            raise UsageError("a token needs the address of a node", hint="pass one, or set FREECLOUD_NODE")
        if not hasattr(socket, "AF_UNIX"):
            raise UsageError("this system cannot run a local node", hint="set FREECLOUD_NODE and FREECLOUD_TOKEN")
        return [Address("http://localhost", str(environment.home(home) / "run" / "daemon.sock"))], None
    addresses = list(dict.fromkeys(_address(part.strip()) for part in named.strip(", ").split(",")))
    if (text := environment.token(token)) is None:
        raise TokenError("connecting to a remote node requires an API token", hint="set FREECLOUD_TOKEN")
    return addresses, Token(text)


def _address(text: str) -> Address:
    hint = "use https://HOST:PORT, or http://127.0.0.1:PORT for a node on this machine"
    if "fct_" in text or "@" in text:
        raise UsageError("a node's address cannot contain a token or a password", hint=hint)
    try:
        parts = urlsplit(text)
        host, port = parts.hostname or "", parts.port or DEFAULT_PORT
        host.encode("idna")
    except ValueError as error:
        raise UsageError(f"invalid node address {text!r}", why=str(error), hint=hint) from None
    if not host or parts.scheme not in ("http", "https") or parts.path.strip("/") or parts.query:
        raise UsageError(f"invalid node address {text!r}", hint=hint)
    if parts.scheme == "http" and host not in LOOPBACK:
        raise UsageError(f"cannot use {text}", why="plain http:// is allowed only for localhost", hint=hint)
    return Address(f"{parts.scheme}://{f'[{host}]' if ':' in host else host}:{port}")


def escape(text: str) -> str:
    try:
        return quote(text, safe="")
    except UnicodeEncodeError as error:
        raise UsageError(f"{text!r} is not valid Unicode") from error


def route(template: str, *names: str) -> str:
    """Fill each `{}` of a path with one name. An empty name, or `..`, would select another route."""
    if not all(isinstance(name, str) and name for name in names):
        raise UsageError("a name or key must be a string that is not empty", why=f"got {names!r}")
    return template.format(*(escape(name) if name.strip(".") else "%2E" * len(name) for name in names))
