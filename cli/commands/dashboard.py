"""`freecloud dashboard`: open the web dashboard in a browser that is signed in, or print a link that signs one in."""

from __future__ import annotations

import argparse
import os
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from cli import output
from cli.options import client_of, common, mesh_of, node_of

if TYPE_CHECKING:
    from daemon.client import Client
    from daemon.documents.credentials import SignInLink


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument("--print", action="store_true", help="print the sign-in link instead of opening a browser")
    parser.add_argument(
        "--scope",
        action="append",
        choices=["read", "deploy", "data", "admin"],
        metavar="SCOPE",
        help="permission to grant the browser: read, deploy, data or admin (repeatable; default: admin)",
    )
    common(parser, run, "freecloud dashboard --print --scope read")


def run(options: argparse.Namespace) -> int:
    client = client_of(options, tell_age=False)
    link = _create_link(client, options.scope)
    if options.json:
        output.result(link)
        return 0
    origin = link["url"].partition("/#")[0]
    if origin.startswith("https:") and not _is_verified_domain(options, origin):
        _explain_certificate(client)
    if not options.print:
        from cli.browser import has_browser, open_privately

        if has_browser():
            output.note(f"opening {origin} in your browser")
            if open_privately(link["url"]):
                return 0
            output.warn("the browser did not open the link")
            link = _create_link(client, options.scope)  # the first one may be about to expire
    if node_of(options) is None and (_is_over_ssh() or not options.print):
        _explain_tunnel(origin)
    output.note(f"open this link within {link['expires_in_s']} seconds; it signs in one browser")
    output.line(link["url"])
    return 0


def _create_link(client: Client, scopes: list[str] | None) -> SignInLink:
    link: SignInLink = client.post("/v1/sign-in-links", {"scopes": sorted(set(scopes or ["admin"]))})
    return link


def _is_verified_domain(options: argparse.Namespace, origin: str) -> bool:
    """Check whether a link is at the domain of a remembered mesh, which has a certificate from an authority."""
    from cli.meshes import store

    endpoints = store.load(name).endpoints if (name := mesh_of(options)) else []
    return any(each.domain == urlsplit(origin).hostname for each in endpoints)


def _explain_certificate(client: Client) -> None:
    certificate = client.get("/v1/certificate")
    if certificate["source"] == "self-signed":
        output.note("the browser will warn about this node's self-signed certificate; its SHA-256 fingerprint is")
        output.note(f"  {certificate['fingerprint']}", as_is=True)


def _is_over_ssh() -> bool:
    return bool(os.environ.get("SSH_CONNECTION"))


def _explain_tunnel(origin: str) -> None:
    """Say how a browser on another machine reaches a node that listens on loopback."""
    import getpass
    import socket

    parts = urlsplit(origin)
    if parts.scheme != "http":
        return
    connection = os.environ.get("SSH_CONNECTION", "").split()  # client address and port, server address and port
    server, ssh_port = connection[2:] if len(connection) == 4 else (socket.gethostname(), "22")
    try:
        login = f"{getpass.getuser()}@{server}"
    except KeyError, OSError:  # the user id has no name
        login = server
    host, port = parts.netloc.removesuffix(f":{parts.port}"), parts.port or 80
    forward = f"{port}:{host}:{port}" if host == "127.0.0.1" else f"'{host}:{port}:{host}:{port}'"
    output.note("this node listens on localhost only; to use a browser on another machine, first run this there:")
    output.note(f"  ssh -N -L {forward} {'' if ssh_port == '22' else f'-p {ssh_port} '}{login}", as_is=True)
