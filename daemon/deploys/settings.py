"""Changes an app's settings and its own secrets in one release, or previews that release."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import field, replace
from typing import TYPE_CHECKING, Literal

from daemon.cluster.leader_wait import change_deadline
from daemon.deploys.caller import Caller
from daemon.deploys.components import AppComponents
from daemon.deploys.jobs import Work
from daemon.deploys.steps.checks import check_draft, require_mounts, stop_notices, volume_notices
from daemon.deploys.steps.consent import check_data_kept
from daemon.deploys.steps.cron_zones import TZ, with_app_zone
from daemon.deploys.steps.releases import DEPLOY_ENTRY_TIMEOUT_S, create_release
from daemon.deploys.steps.rollouts import pending_warnings
from daemon.deploys.steps.secrets import app_secrets_of, check_may_have_secrets, secret_conflicts, why_unusable
from daemon.deploys.views.settings import change_documents
from daemon.documents.apps import DeployLine, SettingChange, SettingsPlan
from daemon.web.answers import Emit
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, FreecloudError, MissingError, OutcomeUnknown, UsageError
from scheduler.detached_data import detached_data
from scheduler.manifest.manifest import decode_manifest
from scheduler.manifest.masking import refuse_masked
from scheduler.manifest.settings import VARIABLE

if TYPE_CHECKING:
    from scheduler.manifest.drafts import Draft


@dataclass(frozen=True, slots=True)
class SettingsChange:
    """A request to change an app's settings and its own secrets."""

    app: str
    values: Mapping[str, str] = field(default_factory=dict)
    unset: Sequence[str] = ()
    remove: Sequence[str] = ()
    secrets: Mapping[str, str] = field(default_factory=dict, repr=False)
    remove_secrets: Sequence[str] = ()
    base: int | None = None  # the release that the caller has seen
    front_page: str | None = None  # see `create_release`


async def accept_change(services: AppComponents, caller: Caller, request: SettingsChange) -> Work[DeployLine]:
    """Check a change, and return the work that carries it out."""
    first = await _first_draft(services, caller, request)
    check_data_kept(services, caller, first)
    release = _release_with_secrets if request.secrets or request.remove_secrets else _release
    subject = f"the change of the settings of {request.app}"
    return Work("deploy.settings", subject, lambda emit: release(services, caller, request, first, emit))


async def _release(
    services: AppComponents, caller: Caller, request: SettingsChange, first: Draft, emit: Emit[DeployLine]
) -> None:
    await create_release(
        services, caller, first, lambda: _draft(services, caller, request), emit, front_page=request.front_page
    )


async def _release_with_secrets(
    services: AppComponents, caller: Caller, request: SettingsChange, first: Draft, emit: Emit[DeployLine]
) -> None:
    """Create the release with its secrets. If it fails, drop them, so that no later deploy applies half the change."""
    name, values = first.manifest.name, _usable_secrets(request, first)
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
        await _release(services, caller, request, first, relay)
    except FreecloudError as error:
        if not is_created and not isinstance(error, OutcomeUnknown):
            with suppress(FreecloudError):  # the first error matters more, and `secrets list` shows them as pending
                await discard()
        raise


async def plan_change(services: AppComponents, caller: Caller, request: SettingsChange) -> SettingsPlan:
    """Describe the release that a change would create."""
    draft = await _first_draft(services, caller, request)
    services.scheduler.check(draft.manifest)
    name, store = draft.manifest.name, app_secrets_of(services)
    values = _usable_secrets(request, draft)
    known = store.read(name)
    secrets = [_secret_change(each, "changed" if each in known else "added") for each in sorted(values)]
    secrets += [_secret_change(each, "removed") for each in sorted(request.remove_secrets)]
    if TZ not in (*values, *request.remove_secrets):  # the plan stores no secrets
        draft = await with_app_zone(services, draft)
    assert draft.base is not None
    notices = [*draft.notices, *volume_notices(services, draft), *stop_notices(services, draft)]
    if others := [each for each in store.pending(name) if each not in (*values, *request.remove_secrets)]:
        notices.append(f"the release also gets the pending changes of the secrets {', '.join(others)}")
    return {
        "app": name,
        "base": draft.base.number,
        "changes": change_documents(services.ledger.state, draft.base, draft.manifest, caller.principal),
        "secrets": secrets,
        "notices": notices,
        "detached": detached_data(services.ledger.state, draft),
    }


def _secret_change(name: str, action: Literal["added", "changed", "removed"]) -> SettingChange:
    return {"key": name, "action": action, "old": None, "new": None, "text": f"secret {name}: {action}"}


async def _first_draft(services: AppComponents, caller: Caller, request: SettingsChange) -> Draft:
    draft = await _draft(services, caller, request)
    require_mounts(services, draft)
    name = draft.manifest.name
    if request.secrets:
        refuse_masked(request.secrets)
        check_may_have_secrets(name, draft.manifest)
    store = app_secrets_of(services)
    known = {*store.read(name), *store.pending(name)}  # a removal that is pending can be asked for again
    if missing := [each for each in request.remove_secrets if each not in known]:
        raise MissingError(
            f"app {name} has no secret {missing[0]!r}", hint=f"see `freecloud secrets list --app {name}`"
        )
    return draft


async def _draft(services: AppComponents, caller: Caller, request: SettingsChange) -> Draft:
    name = request.app
    deadline = change_deadline(services, DEPLOY_ENTRY_TIMEOUT_S)
    draft = await services.scheduler.draft_change(
        name, request.values, request.unset, request.remove, deadline=deadline
    )
    assert draft.base is not None
    if request.base not in (None, draft.base.number):
        why = f"its current release is {draft.base.number}, not {request.base}"
        raise ConflictError(f"{name} was changed meanwhile", why=why, hint="review the changes again")
    await check_draft(services, caller.principal, draft)
    if caller.principal.apps:
        from daemon.deploys.steps.app_limits import check_images

        await check_images(services, caller.principal, draft.manifest, draft.base.bundle, ())
    return _checked_against_secrets(services, request, draft)


def _usable_secrets(request: SettingsChange, draft: Draft) -> dict[str, str]:
    return {name: value for name, value in request.secrets.items() if not why_unusable(name, value, draft.manifest)}


def _checked_against_secrets(services: AppComponents, request: SettingsChange, draft: Draft) -> Draft:
    """Refuse to replace an app's own DATABASE_URL, and add a notice for each secret that is skipped or set twice."""
    assert draft.base is not None
    manifest, before = draft.manifest, decode_manifest(draft.base.manifest)
    own = app_secrets_of(services).preview(manifest.name, _usable_secrets(request, draft))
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
