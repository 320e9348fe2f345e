"""Routes for app secrets. They encrypt each value with the mesh's data key and never return it."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable

from consensus.ledger.ledger_entries import PutSecret, RemoveSecret
from consensus.ledger.records import SecretRecord
from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.apps.projects.members import current_manifests
from daemon.base.clock import wall_ms, when
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.caller import require_own_manifest
from daemon.deploys.removed.reuse import predecessor_of
from daemon.deploys.steps.secrets import (
    app_secrets_of,
    check_may_have_secrets,
    secret_conflicts,
    why_unusable,
)
from daemon.documents.credentials import AppSecretsChanged, SecretChanged, Secrets, SecretsDiscarded
from daemon.secrets.keys import DATA, seal_secret
from daemon.web.validation import schema, strings_of
from mesh.errors import MissingError, UsageError
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.manifest import Manifest, decode_manifest

SET = schema(("value",), value="string")
SET_FOR_APP = schema(("values",), values="object", manifest="string", pending="boolean", dry_run="boolean")
NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,62}")
VARIABLE = re.compile(r"[A-Za-z0-9_]{1,128}")
APP = re.compile(r"[a-z0-9]([a-z0-9-]{0,38}[a-z0-9])?")


async def list_secrets(call: Call) -> Secrets:
    state = call.services.ledger.state
    users: dict[str, list[str]] = {}
    for app in state.apps.values():
        manifest = decode_manifest(state.releases[app.name, app.current].manifest)
        for name in {*manifest.secrets, manifest.guard.password}:
            users.setdefault(name, []).append(app.name)
    store = app_secrets_of(call.services)
    pending = {app: set(store.pending(app)) for app in store.apps()}
    listed: Secrets = {
        "secrets": [
            {"name": secret.name, "updated_at": when(secret.updated_ms), "apps": users.get(secret.name, [])}
            for secret in sorted(state.secrets.values(), key=lambda secret: secret.name)
            if NAME.fullmatch(secret.name)  # others are the mesh's own
        ],
        "app_secrets": [
            {"app": app, "name": name, "updated_at": when(variable.updated_ms), "pending": name in pending[app]}
            for app in pending
            for name, variable in sorted(store.read(app).items())
        ],
    }
    for owner, names in pending.items():
        for name in sorted(names.difference(store.read(owner)) if names else ()):
            listed.setdefault("pending_removals", []).append({"app": owner, "name": name})
    return listed


async def set_secret(call: Call) -> SecretChanged:
    name = call.path("name")
    if not NAME.fullmatch(name):
        raise UsageError(
            f"invalid secret name {name!r}",
            why="a name has 1 to 63 letters, digits or underscores and does not start with a digit",
        )
    value = (await json_of(call, SET))["value"].encode()
    if name in call.services.ledger.state.secrets:
        await _save_users(call, name)
    generation, key = call.services.keys.newest(call.services.ledger.state.keys, DATA)
    record = SecretRecord(name, generation, seal_secret(key, name, value), wall_ms())
    await call.services.ledger.propose(PutSecret(record), deadline=change_deadline(call.services))
    return {"name": name}


async def remove_secret(call: Call) -> SecretChanged:
    name = call.path("name")
    if not NAME.fullmatch(name):
        raise MissingError(f"secret {name!r} not found", hint="see `freecloud secrets list`")
    await _save_users(call, name)
    try:
        await call.services.ledger.propose(RemoveSecret(name), deadline=change_deadline(call.services))
    except MissingError as error:
        store = app_secrets_of(call.services)
        owner = next((app for app in store.apps() if name in store.read(app)), "")
        hint = f"add `--app {owner}` to remove that app's own secret" if owner else "see `freecloud secrets list`"
        raise MissingError(error.what, hint=hint) from error
    return {"name": name}


async def _save_users(call: Call, secret: str) -> None:
    """Take a checkpoint of the apps that get a secret of the mesh."""
    await _save(
        call, [app for app, each in current_manifests(call.services.ledger.state).items() if secret in each.secrets]
    )


async def _save(call: Call, apps: Collection[str]) -> None:
    """Take a checkpoint of these apps' secrets. A failure must not prevent the replacement of a leaked one."""
    if apps:
        from daemon.deploys.checkpoints.triggers import save_before_secrets

        for warning in await save_before_secrets(call.services, apps):
            call.services.events.add("checkpoint.failed", warning)


async def set_app_secrets(call: Call) -> AppSecretsChanged:
    """Store secrets of one app.

    With the manifest that is about to be deployed, they are pending, and those that it cannot use are skipped.
    """
    app, request = _app_of(call), await json_of(call, SET_FOR_APP)
    values, state = strings_of(request, "values"), call.services.ledger.state
    check_names(values)
    manifest, is_deploy = None, request.get("manifest") is not None
    if is_deploy:
        manifest = await _manifest_of_deploy(call, request["manifest"])
    elif app in state.apps:
        manifest = decode_manifest(state.releases[app, state.apps[app].current].manifest)
    if values:
        check_may_have_secrets(app, manifest)
    unusable = {name: why for name, value in values.items() if (why := why_unusable(name, value, manifest))}
    if unusable and not is_deploy:
        name = min(unusable)
        raise UsageError(f"cannot set {name} for {app}", why=unusable[name])
    values = {name: value for name, value in values.items() if name not in unusable}
    store, deadline = app_secrets_of(call.services), change_deadline(call.services)
    is_pending = is_deploy or request.get("pending")
    if request.get("dry_run"):
        if values:
            await call.services.ledger.read_barrier(deadline=deadline)
        variables = store.preview(app, values)
    else:
        if not is_pending and any(values.get(name, value) != value for name, value in store.active(app).items()):
            await _save(call, [app])
        await (store.stage if is_pending else store.update)(app, values, deadline=change_deadline(call.services))
        variables = store.read(app)
    warnings = [f"{name} is skipped, because {why}" for name, why in unusable.items()]
    warnings += secret_conflicts(app, variables, manifest)
    removed = await predecessor_of(call.services, app)  # a deploy must not ask for the secrets that it gets back
    names = {*variables, *(removed.secrets if removed else ())}
    return {"app": app, "stored": sorted(values), "names": sorted(names), "warnings": warnings}


def check_names(names: Iterable[str]) -> None:
    """Refuse an invalid name of an app's secret without quoting it, because it may be a misplaced value."""
    if not all(VARIABLE.fullmatch(name) for name in names):
        why = "a name has 1 to 128 letters, digits or underscores"
        raise UsageError("invalid secret name", why=why)


async def _manifest_of_deploy(call: Call, text: str) -> Manifest:
    """Parse a manifest, and apply the stored settings of its app if there are any."""
    file = AppYaml(text)
    require_own_manifest(call.principal, file)
    manifest, scheduler = file.manifest, call.services.scheduler
    if manifest.name in call.services.ledger.state.apps and scheduler.manifest_of(manifest.name).stored:
        return (await scheduler.draft(file, deadline=None)).manifest
    return manifest


async def remove_app_secret(call: Call) -> SecretChanged:
    name = call.path("secret")
    if name in app_secrets_of(call.services).active(_app_of(call)):
        await _save(call, [_app_of(call)])
    await app_secrets_of(call.services).remove(_app_of(call), name, deadline=change_deadline(call.services))
    return {"name": name}


async def discard_pending_secrets(call: Call) -> SecretsDiscarded:
    app, name = _app_of(call), call.request.query_params.get("secret")
    names = await app_secrets_of(call.services).discard(app, name, deadline=change_deadline(call.services))
    return {"app": app, "discarded": names}


def _app_of(call: Call) -> str:
    app = call.path("name")
    if not APP.fullmatch(app):
        raise UsageError(f"invalid app name {app!r}", hint="see `freecloud apps list`")
    return app


OPERATIONS = (
    Operation("GET", "/v1/secrets", "read", "List secrets and the apps that use them", list_secrets, Secrets),
    Operation("PUT", "/v1/secrets/{name}", "deploy", "Set a secret", set_secret, SecretChanged, SET, adds=True),
    Operation("DELETE", "/v1/secrets/{name}", "deploy", "Remove a secret", remove_secret, SecretChanged),
    Operation(
        "POST",
        "/v1/apps/{name}/secrets",
        "deploy",
        "Set secrets of one app",
        set_app_secrets,
        AppSecretsChanged,
        SET_FOR_APP,
        adds=True,
    ),
    Operation(
        "DELETE",
        "/v1/apps/{name}/secrets/{secret}",
        "deploy",
        "Remove a secret of one app",
        remove_app_secret,
        SecretChanged,
    ),
    Operation(
        "DELETE",
        "/v1/apps/{name}/pending-secrets",
        "deploy",
        "Discard the pending values of an app's secrets, or of one",
        discard_pending_secrets,
        SecretsDiscarded,
        query=schema(secret="string"),
    ),
)
