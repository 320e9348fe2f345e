"""The mesh's credentials for Git: tokens for HTTP servers or paths on them, and a deploy key for each SSH repository.

Each is a secret whose name has a colon, so no manifest can name it.
"""

from __future__ import annotations

import json
from collections.abc import Collection
from dataclasses import asdict, field, replace

from consensus.ledger.ledger_entries import RemoveSecret
from daemon.apps.git.service import CREDENTIAL
from daemon.apps.git.source import Remote
from daemon.cluster.core import NodeCore
from daemon.cluster.leader_wait import change_deadline
from daemon.secrets.records import change_secret, read_secret
from mesh.dataclass import dataclass
from mesh.errors import MissingError

DEFAULT_USERNAME = "oauth2"
"""GitHub, GitLab and Gitea all accept a token with this user name."""


@dataclass(frozen=True, slots=True)
class Credential:
    username: str = field(default="", repr=False)
    token: str = field(default="", repr=False)
    private_key: str = field(default="", repr=False)
    public_key: str = ""
    known_hosts: str = ""  # the server's keys, recorded at the first successful contact


def scope_of(remote: Remote) -> str:
    """Return the name of the credential for exactly this server, owner or repository.

    A token's path is in lower case, because Git hosts ignore the case of owners and repositories.
    """
    return remote.identity if remote.scheme == "ssh" else remote.identity.lower().removesuffix("/")


def choose_scope(remote: Remote, stored: Collection[str]) -> str | None:
    """Return the scope of a repository's credential: its deploy key, or the token with the longest matching path."""
    own = scope_of(remote)
    if remote.scheme == "ssh":
        return own if own in stored else None
    return max((scope for scope in stored if f"{own}/".startswith(f"{scope}/")), key=len, default=None)


def credential_for(core: NodeCore, remote: Remote) -> Credential | None:
    scope = choose_scope(remote, stored_scopes(core))
    return None if scope is None else read_credential(core, scope)


def read_credential(core: NodeCore, scope: str) -> Credential | None:
    content = read_secret(core.ledger, core.keys, CREDENTIAL + scope)
    return None if content is None else _decode(content)


def stored_scopes(core: NodeCore) -> dict[str, int]:
    """Return the time at which each credential last changed, in milliseconds."""
    secrets = sorted(core.ledger.state.secrets.items())
    return {name.removeprefix(CREDENTIAL): each.updated_ms for name, each in secrets if name.startswith(CREDENTIAL)}


async def store_token(core: NodeCore, remote: Remote, username: str, token: str) -> str:
    """Store a token, and return its scope."""
    content, scope = (
        _encode(Credential(username or DEFAULT_USERNAME, token)),
        scope_of(remote),
    )
    await change_secret(core.ledger, core.keys, CREDENTIAL + scope, lambda _: content, deadline=change_deadline(core))
    return scope


async def ensure_key(core: NodeCore, remote: Remote) -> None:
    """Generate a repository's deploy key, unless it has one."""
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

    key = Ed25519PrivateKey.generate()
    private = key.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption()).decode()
    public = key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()
    content = _encode(Credential(private_key=private, public_key=f"{public} freecloud"))
    name, deadline = CREDENTIAL + scope_of(remote), change_deadline(core)
    await change_secret(core.ledger, core.keys, name, lambda found: None if found else content, deadline=deadline)


async def remember_host(core: NodeCore, remote: Remote, known_hosts: str) -> None:
    """Record an SSH server's keys, unless some are recorded."""

    def change(found: bytes | None) -> bytes | None:
        if found is None or (credential := _decode(found)).known_hosts:
            return None
        return _encode(replace(credential, known_hosts=known_hosts))

    await change_secret(core.ledger, core.keys, CREDENTIAL + scope_of(remote), change, deadline=change_deadline(core))


async def remove_credential(core: NodeCore, remote: Remote) -> None:
    scope, deadline = scope_of(remote), change_deadline(core)
    try:
        committed = await core.ledger.propose(RemoveSecret(CREDENTIAL + scope), deadline=deadline)
    except MissingError as error:
        wider = choose_scope(remote, stored_scopes(core))
        hint = f"it uses the token for {wider}; to remove that, run `freecloud git logout {wider}`" if wider else ""
        raise MissingError(
            f"the mesh has no credential for {scope}", hint=hint or "see `freecloud git list`"
        ) from error
    await core.ledger.wait_index(committed.index, deadline=deadline)


def _encode(credential: Credential) -> bytes:
    return json.dumps(asdict(credential)).encode()


def _decode(content: bytes) -> Credential:
    return Credential(**json.loads(content))
