"""`freecloud auth`: logins at hosting providers and at meshes, and API tokens for remote access to the mesh."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING

from cli import confirmation, dependents, output
from cli.app_limit import add_app_limit, app_limit, app_limit_text
from cli.options import about, client_of, duration_ms, verb, verbs
from cli.providers import login
from daemon.client import segment
from mesh.errors import UsageError

if TYPE_CHECKING:
    from daemon.documents.credentials import NewToken, TokenRevoked, Tokens


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    place = verbs(parser, "freecloud auth login")
    login.add_verbs(place)
    verb(place, "meshes", "list the meshes that `auth login --mesh` remembers", list_meshes, "freecloud auth meshes")
    summary = "list, create or revoke API tokens"
    tokens = place.add_parser("tokens", help=summary, description=summary, allow_abbrev=False)
    inner = verbs(tokens, "freecloud auth tokens create ci --scope deploy")
    verb(inner, "list", "list API tokens and browser sign-ins", list_tokens, "freecloud auth tokens list")
    create = verb(
        inner, "create", "create an API token", create_token, "freecloud auth tokens create ci --scope deploy"
    )
    create.add_argument("name", nargs="?", help="a name that identifies the token (default with one --app: the app's)")
    scopes = ["read", "deploy", "data", "admin"]
    create.add_argument("--scope", action="append", choices=scopes, help="permission to grant (repeatable)")
    add_app_limit(create)
    create.add_argument("--expires", metavar="TIME", help="time until it expires (default: 90d)")
    revoke = verb(
        inner, "revoke", "revoke an API token or a browser sign-in", revoke_token, "freecloud auth tokens revoke ci"
    )
    about(revoke, "id", "API token", help="token ID or name (see `freecloud auth tokens list`)")
    confirmation.add_terminal_flags(revoke)
    dependents.add_flag(revoke)


def list_meshes(options: argparse.Namespace) -> int:
    from cli.meshes.login import list_meshes

    return list_meshes(options)


def list_tokens(options: argparse.Namespace) -> int:
    answer: Tokens = client_of(options).get("/v1/tokens")
    if options.json:
        output.result(answer)
        return 0
    rows = [
        [
            token["id"],
            token["name"] + (f" (user {token['user']})" if "user" in token else ""),
            app_limit_text(token) or " ".join(token["scopes"]),
            token["created_at"],
            token["expires_at"],
            token["kind"],
        ]
        for token in answer["tokens"]
    ]
    output.table(["id", "name", "scopes", "created", "expires", "kind"], rows, empty="no API tokens")
    return 0


def create_token(options: argparse.Namespace) -> int:
    if (options.scope is None) == (options.app is None):
        raise UsageError("give either --scope or --app", hint="see `freecloud auth tokens create --help`")
    if options.name is None and len(options.app or ()) != 1:
        raise UsageError("the token needs a name", hint="for example, `freecloud auth tokens create ci --scope deploy`")
    rights = {"scopes": sorted(set(options.scope))} if options.scope else app_limit(options.app)
    name = options.app[0] if options.name is None else options.name
    request = {"name": name, **rights, "life_ms": duration_ms(options.expires or "90d")}
    answer: NewToken = client_of(options).post("/v1/tokens", request)
    if options.json:
        output.result(answer)
    else:
        output.note("save this token now; it will not be shown again")
        output.line(answer["token"])
    return 0


def revoke_token(options: argparse.Namespace) -> int:
    client = client_of(options)
    keep = dependents.confirm(options, client, f"Revoke {options.id}?", token=options.id)
    answer: TokenRevoked = client.delete(f"/v1/tokens/{segment(options.id)}", keep=keep)
    dependents.report(answer.get("ended", ()))
    if options.json:
        output.result(answer)
    else:
        kind = "sign-in" if answer["id"].startswith("browser-") else "API token"
        output.note(f"{kind} {answer['id']} was revoked")
    return 0
