"""Stores and removes the tokens and deploy keys with which nodes fetch private repositories."""

from __future__ import annotations

import re

from daemon.api.body import json_of
from daemon.api.git.follows import credential_document
from daemon.api.git.routes import CREDENTIAL
from daemon.api.operations import Call
from daemon.apps.git.credentials import ensure_key, remove_credential, scope_of, store_token
from daemon.apps.git.source import Remote, parse_remote
from daemon.cluster.leader_wait import change_deadline
from daemon.documents.git import GitCredential, GitCredentialRemoved
from mesh.errors import UsageError

TEXT_CHARACTERS_MAX = 4096


async def put_credential(call: Call) -> GitCredential:
    wanted, services = await json_of(call, CREDENTIAL), call.services
    remote, username, token = _remote(wanted["url"]), wanted.get("username") or "", wanted.get("token")
    if remote.scheme == "ssh" and (username or token is not None):
        raise UsageError("an SSH repository takes a deploy key, not a token", hint="run `freecloud git key URL`")
    if remote.scheme != "ssh" and not token:
        hint = "a deploy key needs the repository's SSH URL, such as git@HOST:OWNER/NAME.git"
        raise UsageError(f"a credential for {remote.server} needs a token", hint=hint)
    for name, text in (("user name", username), ("token", token or "")):
        if len(text) > TEXT_CHARACTERS_MAX or not text.isprintable():
            raise UsageError(f"invalid {name}", why=f"it must be one line of at most {TEXT_CHARACTERS_MAX} characters")
    await services.ledger.read_barrier(deadline=change_deadline(services))
    if token:
        return credential_document(services, await store_token(services, remote, username, token))
    await ensure_key(services, remote)
    return credential_document(services, scope_of(remote))


async def delete_credential(call: Call) -> GitCredentialRemoved:
    remote = _remote(call.query("url"))
    await remove_credential(call.services, remote)
    return {"url": scope_of(remote)}


def _remote(text: str) -> Remote:
    """Also read a bare host, and the SSH URL without a user by which a deploy key is listed."""
    url = text if "://" in text or "@" in text else f"https://{text}"
    remote = parse_remote(re.sub(r"^ssh://(?![^/]*@)", "ssh://git@", url), may_be_server=True)
    return parse_remote(remote.url) if remote.scheme == "ssh" else remote
