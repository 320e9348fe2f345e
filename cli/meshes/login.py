"""`freecloud auth login`, `logout` and `status` with `--mesh`, and `freecloud auth meshes`."""

from __future__ import annotations

import argparse
import socket
import ssl
import sys
from dataclasses import replace
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from cli import keyring, output
from cli.meshes import store
from cli.meshes.addresses import normal_url
from cli.meshes.client import MeshClient
from cli.meshes.connections import connect_unchecked, connect_verified
from cli.meshes.store import Endpoint, Mesh
from cli.options import overriding
from cli.providers import prompts
from daemon.client import too_old
from mesh.errors import FreecloudError, ProtocolError, RefusedError, UnreachableError, UsageError
from mesh.names import node_id_of

if TYPE_CHECKING:
    from cli.documents import RememberedMesh
    from daemon.documents.accounts import SignedIn

SEE_ID = "`freecloud status --json` on that node shows it as node.id"


def log_in(options: argparse.Namespace) -> int:
    mesh, previous, certificate = _target(options)
    fields = {"name": options.user or mesh.user or _ask("User:", "--user"), "client": "cli", "label": _label()}
    fields["password"] = _password(options)
    fields |= {key: value for key, value in (("code", options.code), ("device", mesh.device)) if value}
    answer = _sign_in(
        MeshClient(mesh, mesh.token or None, certificate=certificate, signs_in=True, learns=False), fields
    )
    mesh.user, mesh.token, mesh.expires_at = answer["user"], answer["token"], answer["expires_at"]
    mesh.device = answer["device"]
    mesh.avoids_keyring |= options.no_keyring
    mesh.keyring_account = store.keyring_account_for(mesh)
    store.save(mesh)
    if previous is not None:
        _end_session(previous)
    try:
        MeshClient(mesh, mesh.token).learn_nodes()
    except FreecloudError as error:
        output.warn(f"cannot list the other nodes yet: {error}")
    if options.json:
        output.result(_document(mesh))
        return 0
    output.note(f"signed in to mesh {mesh.name} as {mesh.user} until {mesh.expires_at}")
    if not mesh.keyring_account:
        output.note(f"its token is not in a keyring, but unencrypted in {store.path_of(mesh.name)}")
    if len(mesh.endpoints) == 1:
        output.note("no other node's address is known, so commands fail while this address is down")
    output.note(f"select it with `--mesh {mesh.name}` or FREECLOUD_MESH={mesh.name}")
    if other := overriding(options):
        output.warn(f"{other} takes precedence over that selection")
    return 0


def _target(options: argparse.Namespace) -> tuple[Mesh, Mesh | None, bytes]:
    """Return the mesh to sign in to, the session that this replaces, and a certificate that the user confirmed."""
    if ":" not in options.mesh:
        if options.name or options.node_id:
            raise UsageError("--name and --node-id need the mesh's URL", hint="use --mesh https://HOST[:PORT]")
        mesh = store.load(options.mesh)
        store.session_token(mesh)  # the nodes are recognized by it
        return mesh, replace(mesh), b""
    url = normal_url(options.mesh)
    name = options.name or (urlsplit(url).hostname or "").replace(":", "-").strip("-")
    previous = store.load(name) if store.path_of(name).exists() else None
    if previous is not None and previous.url != url and not options.name:
        raise UsageError(f"the name {name} belongs to the mesh at {previous.url}", hint="choose another with --name")
    endpoint, certificate = _verify(url, options.node_id)
    mesh = Mesh(name, url, [endpoint])
    if previous is not None and previous.url == url:
        mesh.user, mesh.device, mesh.avoids_keyring = previous.user, previous.device, previous.avoids_keyring
    return mesh, previous, certificate


def _verify(url: str, node_id: str | None) -> tuple[Endpoint, bytes]:
    """Find out who answers before the password is sent: a certificate authority or the user must confirm it."""
    parts = urlsplit(url)
    host, port = parts.hostname or "", parts.port or 443
    if parts.scheme == "http":
        return Endpoint(url), b""
    distrust = ""
    try:
        if node_id is None:
            try:
                connect_verified(host, port, host).close()
                return Endpoint(url, host), b""
            except ssl.SSLError as error:
                distrust = getattr(error, "verify_message", "") or "the TLS handshake failed"
        connection, certificate = connect_unchecked(host, port)
        connection.close()
        _confirm_node(url, certificate, node_id)
    except (ssl.SSLError, ProtocolError) as error:
        why = distrust or "it does not present a node's certificate"
        hint = "check `freecloud domains list` on a node, or use a node's https://HOST:6780"
        raise UnreachableError(f"cannot trust {url}", why=why, hint=hint) from error
    except OSError as error:
        hint = "a node's own API needs its port, as in https://HOST:6780"
        raise UnreachableError(f"cannot reach {url}", why=error.strerror or str(error), hint=hint) from error
    return Endpoint(url), certificate


def _confirm_node(url: str, certificate: bytes, expected: str | None) -> None:
    from mesh.security.identity import certificate_public_key

    found = node_id_of(certificate_public_key(certificate))
    if expected is not None:
        if expected.strip() != found:
            raise RefusedError(f"cannot trust {url}", why=f"it is not node {expected[:100]}", hint=SEE_ID)
    elif not prompts.can_ask():
        why = "no certificate authority confirms it"
        raise RefusedError(f"cannot trust {url}", why=why, hint=f"pass --node-id ID; {SEE_ID}")
    else:
        output.note(f"no certificate authority confirms {url}; its node id is {found} ({SEE_ID})")
        if not prompts.confirm("Is that the node's id?", default=False):
            raise RefusedError("the password was not sent", why="the answer was no")


def _sign_in(client: MeshClient, fields: dict[str, str]) -> SignedIn:
    try:
        answer: SignedIn = client.post("/v1/sign-in", fields)
    except FreecloudError as error:
        if error.stable_code == "auth.code-needed" and "code" not in fields:
            return _sign_in(client, fields | {"code": _ask("Code from the authenticator app:", "--code")})
        if error.stable_code == "token":  # before 0.3.0, every route needs one
            raise too_old() from error
        raise
    return answer


def _ask(question: str, flag: str) -> str:
    if not prompts.can_ask():
        raise UsageError(f"signing in needs {flag}", why="stdin is not a terminal")
    return prompts.ask(question)


def _password(options: argparse.Namespace) -> str:
    if options.password_stdin:
        return sys.stdin.readline(prompts.ANSWER_CHARS_MAX).removeprefix("\ufeff").rstrip("\r\n")
    if not prompts.can_ask():
        raise UsageError("signing in needs --password-stdin", why="stdin is not a terminal")
    return prompts.ask_secret("Password:")


def _label() -> str:
    return "".join(filter(str.isprintable, f"CLI on {socket.gethostname()}"))[:63]


def _end_session(mesh: Mesh) -> bool:
    """Sign out and take the token from the keyring. Return whether the session is known to be over."""
    try:
        MeshClient(mesh, store.session_token(mesh), learns=False).post("/v1/sign-out")
    except FreecloudError as error:
        if error.stable_code != "token":
            output.warn(f"the session at {mesh.url} may stay valid until {mesh.expires_at}: {error}")
            return False
    finally:
        if mesh.keyring_account and not keyring.remove(mesh.keyring_account):
            output.warn(f"cannot remove the entry {mesh.keyring_account} from the keyring")
    return True


def log_out(options: argparse.Namespace) -> int:
    mesh = store.load(options.mesh)
    has_ended = _end_session(mesh)
    store.path_of(mesh.name).unlink(missing_ok=True)
    if options.json:
        output.result({"name": mesh.name, "session_ended": has_ended})
    else:
        output.note(f"signed out of mesh {mesh.name}" if has_ended else f"forgot mesh {mesh.name}")
    return 0 if has_ended else 1


def show_status(options: argparse.Namespace) -> int:
    mesh = store.load(options.mesh)
    client = MeshClient(mesh, store.session_token(mesh))
    client.learn_nodes()  # which fails if the session has ended
    if options.json:
        output.result(_document(mesh))
    else:
        addresses = " ".join(each.url for each in mesh.endpoints)
        output.fields({"mesh": mesh.name, "user": mesh.user, "expires": mesh.expires_at, "addresses": addresses})
    return 0


def list_meshes(options: argparse.Namespace) -> int:
    meshes = [store.load(name) for name in store.names()]
    if options.json:
        output.result({"meshes": [_document(mesh) for mesh in meshes]})
    else:
        rows = [[mesh.name, mesh.url, mesh.user, mesh.expires_at] for mesh in meshes]
        output.table(["name", "url", "user", "expires"], rows, empty="no meshes; run `freecloud auth login --mesh URL`")
    return 0


def _document(mesh: Mesh) -> RememberedMesh:
    addresses = [each.url for each in mesh.endpoints]
    return {
        "name": mesh.name,
        "url": mesh.url,
        "user": mesh.user,
        "expires_at": mesh.expires_at,
        "addresses": addresses,
    }
