"""Keeps a project from replacing another project's app, and so from getting its secrets, domains and data."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from consensus.ledger.records import Release
from daemon.apps.projects.members import current_text
from daemon.apps.projects.origin import Identity, identity_in, read_identity, with_id, with_origin
from daemon.deploys.components import AppComponents
from daemon.deploys.removed.reuse import predecessor_of
from daemon.web.auth import Principal
from mesh.dataclass import dataclass
from mesh.errors import ConflictError
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.manifest import DETECTED, decode_manifest

if TYPE_CHECKING:
    from daemon.apps.compose.project import Project
    from scheduler.manifest.drafts import Draft

OTHER_PROJECT = "app.other-project"


@dataclass(frozen=True, slots=True)
class Claim:
    """A deploy's description of its project. Without an identity, nothing can be checked."""

    identity: Identity | None = None
    may_replace: bool = False  # the user has named the app


def claim_in(request: Mapping[str, Any]) -> Claim:
    return Claim(read_identity(request), bool(request.get("replace")))


async def check_same_project(
    services: AppComponents, principal: Principal, file: AppYaml, claim: Claim, *, deadline: float | None
) -> None:
    """Raise ConflictError if the app, or a removed one whose data it would get, is another project's.

    Without a deadline, the answer may be out of date.
    """
    if claim.identity is None or claim.may_replace or principal.apps:  # such a token names its app
        return
    name = file.manifest.name
    if deadline is not None:
        await services.ledger.read_barrier(deadline=deadline)
    if (release := await _last_release(services, name)) is None:
        return
    is_live = name in services.ledger.state.apps
    if not (origin := foreign_origin(release, file, claim.identity, is_live=is_live)):
        return
    hint = f"choose another name with `--name OTHER`, or replace that app with `--name {name}` (API: replace)"
    what = f"an app named {name} already exists" if is_live else f"a removed app named {name} still has its data"
    raise ConflictError(what, why=f"it was deployed from {origin}", hint=hint, code=OTHER_PROJECT)


def foreign_origin(release: Release, file: AppYaml, identity: Identity, *, is_live: bool) -> str:
    """Say where a release came from, unless the project with this identity may replace it."""
    before, recorded = decode_manifest(release.manifest), identity_in(release.manifest_text)
    if before.installation is not None:
        return "the catalog"
    detected = DETECTED.search(file.text)
    if detected:  # the name is only that of a folder or an image
        identity = with_id(identity, detected[1])
        if is_live and not DETECTED.search(release.manifest_text):  # detection would drop the manifest's settings
            return f"the compose project {before.project}" if before.container and before.project else "a manifest"
    elif file.manifest.container is not None and file.manifest.container.image:
        from daemon.apps.detection.image_app import image_id

        identity = with_id(identity, image_id(file.manifest.container.image))  # for an app that began with `--image`
    if recorded is None:
        return "a manifest" if detected else ""
    return "" if identity.matches(recorded, accepts_copy=not detected) else "another project"


async def check_same_compose_project(
    services: AppComponents, project: Project, members: Collection[str], identity: Identity
) -> None:
    """Apply the same rule to the apps of a compose project, or else to the removed ones whose data it would get."""
    texts = [current_text(services.ledger.state, app) for app in members]
    what = f"a project named {project.name} already exists"
    if not members:
        removed = [await predecessor_of(services, each.app) for each in project.services.values()]
        texts = [each.release.manifest_text for each in removed if each is not None]
        what = f"a removed project named {project.name} still has its data"
    if origin := foreign_folder(texts, identity, is_named_after_folder=project.is_named_after_folder):
        hint = f"choose another name with `--name OTHER`, or update that project with `--name {project.name}`"
        raise ConflictError(what, why=f"it was deployed from {origin}", hint=hint, code=OTHER_PROJECT)


def foreign_folder(texts: Collection[str], identity: Identity, *, is_named_after_folder: bool) -> str:
    """Say where a project came from, unless one of its manifests matches. An unchanged service keeps an earlier one."""
    recorded = [found for text in texts if (found := identity_in(text))]
    accepts_copy = not is_named_after_folder or not identity.ids  # a browser has nothing but the files
    if any(identity.matches(each, accepts_copy=accepts_copy) for each in recorded):
        return ""
    if recorded:
        return "another folder or repository"
    return "an unknown folder or repository" if texts and is_named_after_folder else ""


async def with_identity(services: AppComponents, draft: Draft, identity: Identity | None) -> Draft:
    """Record a project's identity in the draft of its release."""
    from scheduler.manifest.manifest_reader import TEXT_BYTES_MAX

    previous = await _last_release(services, draft.manifest.name)
    text = with_origin(draft.written.text, identity, previous.manifest_text if previous else "")
    if text == draft.written.text or len(text.encode()) > TEXT_BYTES_MAX:  # a release cannot store more
        return draft
    return replace(draft, written=AppYaml(text))


async def _last_release(services: AppComponents, name: str) -> Release | None:
    state = services.ledger.state
    if name in state.apps:
        return state.releases[name, state.apps[name].current]
    removed = await predecessor_of(services, name)
    return None if removed is None else removed.release
