"""Keeps a clone stopped until its owner has confirmed each secret that could reach the original's data or services.

A secret counts as confirmed once it has been changed or removed, or the owner has chosen to keep it.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection, Mapping

from daemon.apps.projects import UNCONFIRMED_PREFIX
from daemon.apps.projects.ownership import all_groups
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.components import AppComponents
from daemon.deploys.steps.secrets import app_secrets_of
from daemon.documents.checkpoints import UnconfirmedSecret
from daemon.secrets.records import change_secret, delete_secret, read_secret
from mesh.errors import MissingError, RefusedError

Unconfirmed = Mapping[str, Mapping[str, str]]
"""By app and name, the digest of each secret's value; "" for a secret of the whole mesh. This is a stored format."""


def digest_of(value: str) -> str:
    return hashlib.sha256(value.encode()).hexdigest()[:16]


async def write_unconfirmed(services: AppComponents, group: str, secrets: Unconfirmed) -> None:
    name, deadline = UNCONFIRMED_PREFIX + group, change_deadline(services)
    if any(secrets.values()):
        encoded = json.dumps(secrets).encode()
        await change_secret(services.ledger, services.keys, name, lambda _: encoded, deadline=deadline)
    elif name in services.ledger.state.secrets:
        await delete_secret(services.ledger, name, deadline=deadline)


def _still_unconfirmed(services: AppComponents, group: str) -> Unconfirmed:
    record, found = read_secret(services.ledger, services.keys, UNCONFIRMED_PREFIX + group), {}
    for app, digests in json.loads(record or "{}").items():
        if app in services.ledger.state.apps:
            values = {name: digest_of(value) for name, value in app_secrets_of(services).active(app).items()}
            shared = services.scheduler.manifest_of(app).secrets
            found[app] = {
                name: digest
                for name, digest in digests.items()
                if (values.get(name) == digest if digest else name in shared)
            }
    return found


def unconfirmed_secrets(services: AppComponents, group: str) -> list[str]:
    return sorted({name for names in _still_unconfirmed(services, group).values() for name in names})


def unconfirmed_documents(services: AppComponents, group: str) -> list[UnconfirmedSecret]:
    documents: list[UnconfirmedSecret] = [
        {"app": app, "name": name, "shared": not digest}
        for app, digests in _still_unconfirmed(services, group).items()
        for name, digest in digests.items()
    ]
    return sorted(documents, key=lambda each: (each["name"], each["app"]))


async def confirm_secrets(services: AppComponents, group: str, names: Collection[str]) -> None:
    """Record that the owner wants a clone to keep the original's values of these secrets."""
    if unknown := sorted(set(names) - set(unconfirmed_secrets(services, group))):
        hint = f"see `freecloud apps history {group}`"
        raise MissingError(f"{group} has no secret {unknown[0][:130]!r} that awaits confirmation", hint=hint)
    left = _still_unconfirmed(services, group)
    others = {app: {name: left[app][name] for name in left[app].keys() - names} for app in left}
    await write_unconfirmed(services, group, others)


async def check_confirmed(services: AppComponents, app: str) -> None:
    """Refuse to start an app of a clone that has unconfirmed secrets."""
    state = services.ledger.state
    for group, members in all_groups(state).items():
        if app not in members or UNCONFIRMED_PREFIX + group not in state.secrets:
            continue
        if names := unconfirmed_secrets(services, group):
            why = f"it is a clone, and these secrets have the original's values: {', '.join(names)}"
            hint = f"set or remove each, or keep it with `freecloud secrets confirm NAME --app {group}`"
            raise RefusedError(f"cannot start {app}", why=why, hint=hint, code="app.unconfirmed-secrets")
        await write_unconfirmed(services, group, {})
