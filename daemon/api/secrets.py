"""App secrets: the value comes in, is sealed under the mesh's data key, and never goes out again."""

from __future__ import annotations

import re

from consensus.ledger.ledger_entries import PutSecret, RemoveSecret
from consensus.ledger.records import SecretRecord
from daemon.api.answers import when
from daemon.api.body import json_of
from daemon.api.clock import wall_ms
from daemon.api.operations import Call, Operation, schema
from daemon.api.patience import change_deadline
from daemon.documents.credentials import SecretChanged, Secrets
from daemon.secrets.keys import DATA, seal_secret
from mesh.errors import MissingError, UsageError
from scheduler.manifest.manifest import decode_manifest

SET = schema(("value",), value="string")
NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,62}")


async def list_secrets(call: Call) -> Secrets:
    state = call.services.ledger.state
    users: dict[str, list[str]] = {}
    for app in state.apps.values():
        release = state.releases[app.name, app.current]
        for name in decode_manifest(release.manifest).secrets:
            users.setdefault(name, []).append(app.name)
    return {
        "secrets": [
            {"name": secret.name, "updated_at": when(secret.updated_ms), "apps": users.get(secret.name, [])}
            for secret in sorted(state.secrets.values(), key=lambda secret: secret.name)
            if NAME.fullmatch(secret.name)  # others are the mesh's own
        ]
    }


async def set_secret(call: Call) -> SecretChanged:
    name = call.path("name")
    if not NAME.fullmatch(name):
        raise UsageError(
            f"invalid secret name {name!r}",
            why="a name has 1 to 63 letters, digits or underscores and does not start with a digit",
        )
    value = (await json_of(call, SET))["value"].encode()
    generation, key = call.services.keys.newest(call.services.ledger.state.keys, DATA)
    record = SecretRecord(name, generation, seal_secret(key, name, value), wall_ms())
    await call.services.ledger.propose(PutSecret(record), deadline=change_deadline(call.services))
    return {"name": name}


async def remove_secret(call: Call) -> SecretChanged:
    name = call.path("name")
    if not NAME.fullmatch(name):
        raise MissingError(f"secret {name!r} not found", hint="see `freecloud secrets list`")
    try:
        await call.services.ledger.propose(RemoveSecret(name), deadline=change_deadline(call.services))
    except MissingError as error:
        raise MissingError(error.what, hint="see `freecloud secrets list`") from error
    return {"name": name}


OPERATIONS = (
    Operation("GET", "/v1/secrets", "read", "List secrets and the apps that use them", list_secrets, Secrets),
    Operation("PUT", "/v1/secrets/{name}", "deploy", "Set a secret", set_secret, SecretChanged, SET, adds=True),
    Operation("DELETE", "/v1/secrets/{name}", "deploy", "Remove a secret", remove_secret, SecretChanged),
)
