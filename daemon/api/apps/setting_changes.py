"""Changes an app's settings and its own secrets in one release, or previews that release."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Literal

from daemon.api.apps.deploys import (
    CHANGE,
    DEPLOY_ENTRY_TIMEOUT_S,
    check_draft,
    create_release,
    front_page_in,
    require_mounts,
    volume_notices,
)
from daemon.api.apps.secrets import check_names
from daemon.api.body import json_of
from daemon.api.operations import Call
from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.steps.rollouts import pending_warnings
from daemon.deploys.steps.secrets import app_secrets_of, check_supported, secret_conflicts, why_unusable
from daemon.deploys.views.settings import change_documents
from daemon.documents.apps import DeployLine, SettingChange, SettingsPlan
from daemon.web.answers import Emit, Lines
from daemon.web.validation import strings_of
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, FreecloudError, MissingError, OutcomeUnknown, UpgradeNeeded, UsageError
from scheduler.manifest.container_spec import CONTAINERS_LEVEL
from scheduler.manifest.manifest import decode_manifest
from scheduler.manifest.settings import VARIABLE

if TYPE_CHECKING:
    from scheduler.manifest.drafts import Draft


@dataclass(frozen=True, slots=True)
class _Request:
    values: Mapping[str, str]
    unset: Sequence[str]
    remove: Sequence[str]
    secrets: Mapping[str, str]
    remove_secrets: Sequence[str]
    base: int | None  # the release that the caller has seen
    front_page: str | None


async def change_settings(call: Call) -> Lines[DeployLine]:
    request = await _read(call)
    first = await _first_draft(call, request)  # a mistake is a plain 400, not a line in a stream

    if request.secrets or request.remove_secrets:
        return Lines(lambda emit: _release_with_secrets(call, request, first, emit))
    return Lines(lambda emit: _release(call, request, first, emit))


async def _release(call: Call, request: _Request, first: Draft, emit: Emit[DeployLine]) -> None:
    await create_release(call, first, lambda: _draft(call, request), emit, front_page=request.front_page)


async def _release_with_secrets(call: Call, request: _Request, first: Draft, emit: Emit[DeployLine]) -> None:
    """Create the release with its secrets. If it fails, drop them, so that no later deploy applies half the change."""
    services, name, values = call.services, first.manifest.name, _usable_secrets(request, first)
    store, is_created = app_secrets_of(services), False

    async def discard() -> None:
        for each in {*values, *request.remove_secrets}.intersection(store.pending(name)):
            await store.discard(name, each, deadline=change_deadline(services))

    async def relay(line: DeployLine) -> None:
        nonlocal is_created
        is_created = is_created or line["release"] is not None
        if line["outcome"] == "rolled-back":
            outdated = pending_warnings(services, name)
            with suppress(FreecloudError):  # the warning then still names them
                await discard()
            others = [text for text in line["warnings"] if text not in outdated]
            line["warnings"] = line["debts"] = [*pending_warnings(services, name), *others]
        await emit(line)

    await store.stage(name, values, removed=request.remove_secrets, deadline=change_deadline(services))
    try:
        await _release(call, request, first, relay)
    except FreecloudError as error:
        if not is_created and not isinstance(error, OutcomeUnknown):
            with suppress(FreecloudError):  # the first error matters more, and `secrets list` shows them as pending
                await discard()
        raise


async def plan_settings(call: Call) -> SettingsPlan:
    request = await _read(call)
    draft, services = await _first_draft(call, request), call.services
    assert draft.base is not None
    services.scheduler.check(draft.manifest)
    name, store = draft.manifest.name, app_secrets_of(services)
    values = _usable_secrets(request, draft)
    known = store.read(name)
    secrets = [_secret_change(each, "changed" if each in known else "added") for each in sorted(values)]
    secrets += [_secret_change(each, "removed") for each in sorted(request.remove_secrets)]
    notices = [*draft.notices, *volume_notices(services, draft)]
    if others := [each for each in store.pending(name) if each not in (*values, *request.remove_secrets)]:
        notices.append(f"the release also gets the pending changes of the secrets {', '.join(others)}")
    return {
        "app": name,
        "base": draft.base.number,
        "changes": change_documents(services.ledger.state, draft.base, draft.manifest, call.principal),
        "secrets": secrets,
        "notices": notices,
    }


def _secret_change(name: str, action: Literal["added", "changed", "removed"]) -> SettingChange:
    return {"key": name, "action": action, "old": None, "new": None, "text": f"secret {name}: {action}"}


async def _read(call: Call) -> _Request:
    body = await json_of(call, CHANGE)
    unset, remove, remove_secrets = (
        list(dict.fromkeys(body.get(field) or ())) for field in ("unset", "remove", "remove_secrets")
    )
    values, secrets = strings_of(body, "set"), strings_of(body, "secrets")
    if not (values or unset or remove or secrets or remove_secrets):
        raise UsageError("no setting to change", hint="give the field 'set' or 'unset'")
    check_names([*secrets, *remove_secrets])
    if both := [name for name in remove_secrets if name in secrets]:
        raise UsageError(f"the secret {both[0]} cannot be both set and removed")
    return _Request(values, unset, remove, secrets, remove_secrets, body.get("base"), front_page_in(body))


async def _first_draft(call: Call, request: _Request) -> Draft:
    draft, services = await _draft(call, request), call.services
    require_mounts(services, draft)
    name, mesh = draft.manifest.name, services.ledger.state.mesh
    if request.secrets:
        check_supported(call.services, name, draft.manifest, pending=True)
    if request.remove_secrets and mesh is not None and mesh.feature_level < CONTAINERS_LEVEL:
        why = f"the mesh is at feature level {mesh.feature_level}, and this needs {CONTAINERS_LEVEL}"
        hint = f"upgrade the remaining nodes, or run `freecloud secrets rm NAME --app {name}`"
        raise UpgradeNeeded("cannot remove a secret with a release", why=why, hint=hint)
    store = app_secrets_of(services)
    known = {*store.read(name), *store.pending(name)}  # a removal that is pending can be asked for again
    if missing := [each for each in request.remove_secrets if each not in known]:
        raise MissingError(
            f"app {name} has no secret {missing[0]!r}", hint=f"see `freecloud secrets list --app {name}`"
        )
    return draft


async def _draft(call: Call, request: _Request) -> Draft:
    services, name = call.services, call.path("name")
    deadline = change_deadline(services, DEPLOY_ENTRY_TIMEOUT_S)
    draft = await services.scheduler.draft_change(
        name, request.values, request.unset, request.remove, deadline=deadline
    )
    assert draft.base is not None
    if request.base not in (None, draft.base.number):
        why = f"its current release is {draft.base.number}, not {request.base}"
        raise ConflictError(f"{name} was changed meanwhile", why=why, hint="review the changes again")
    await check_draft(call, draft)
    if call.principal.app:
        from daemon.api.apps.app_limits import check_images

        await check_images(call, draft.manifest, draft.base.bundle, ())
    return _checked_against_secrets(call, request, draft)


def _usable_secrets(request: _Request, draft: Draft) -> dict[str, str]:
    return {name: value for name, value in request.secrets.items() if not why_unusable(name, value, draft.manifest)}


def _checked_against_secrets(call: Call, request: _Request, draft: Draft) -> Draft:
    """Refuse to replace an app's own DATABASE_URL, and add a notice for each secret that is skipped or set twice."""
    assert draft.base is not None
    manifest, before = draft.manifest, decode_manifest(draft.base.manifest)
    own = app_secrets_of(call.services).preview(manifest.name, _usable_secrets(request, draft))
    own = {name: each for name, each in own.items() if name not in request.remove_secrets}
    if "DATABASE_URL" in own and manifest.database_app and not before.database_app:
        raise ConflictError(
            f"`database` would move {manifest.name} to another database, without its data",
            why="the app has its own secret DATABASE_URL",
            hint=f"to switch, run `freecloud secrets rm DATABASE_URL --app {manifest.name}` first",
        )
    skipped = []
    for name, value in request.secrets.items():
        if why := why_unusable(name, value, manifest):
            if VARIABLE + name in request.remove:
                raise UsageError(f"the secret {name} cannot replace the variable of that name", why=why)
            skipped.append(f"{name} is skipped, because {why}")
    return replace(draft, notices=(*draft.notices, *skipped, *secret_conflicts(manifest.name, own, manifest)))
