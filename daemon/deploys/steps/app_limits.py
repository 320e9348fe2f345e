"""Keeps a token for one app, and a followed repository, from giving their app more than it has been given.

That is what both its current and its newest release have. The two differ after a rollback, which the token can cause
by making a release fail, and which must not bring back what the owner has taken away.
"""

from __future__ import annotations

import tempfile
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path

import trio

from consensus.ledger.records import Release
from daemon.apps.git.source import parse_remote
from daemon.apps.images.building_context import read_script
from daemon.apps.images.building_stages import plan_build
from daemon.base.clock import deadline_in
from daemon.deploys.caller import require_own_app
from daemon.deploys.components import AppComponents
from daemon.secrets.registry_logins import RegistryLogins
from daemon.web.auth import Principal
from mesh.errors import RefusedError, UsageError
from scheduler.agent.closed_folders import remove_tree
from scheduler.images.reference import DOCKER_HUB, parse_reference
from scheduler.manifest.access import POSTGRES_DATABASE, access_of, domain_access, loosened
from scheduler.manifest.container_spec import ARCHITECTURES, Dockerfile
from scheduler.manifest.manifest import Manifest, decode_manifest
from scheduler.manifest.privacy import stated_manifest

FETCH_S = 600.0
NAMED_MAX = 5


def check_access(services: AppComponents, principal: Principal, manifest: Manifest) -> None:
    """Refuse a release of another app, or one with access or exposure that the app has not been given."""
    require_own_app(principal, manifest.name)
    name = manifest.name
    granting = [stated_manifest(each) for each in _granting(services, name)]
    added = access_of(manifest) - given_access(services, name)
    _refuse(principal, name, added.union(*(loosened(each, manifest) for each in granting)))


def given_access(services: AppComponents, name: str) -> set[str]:
    """Return what an existing app has been given, in the words of `access_of`."""
    state = services.ledger.state
    given = set.intersection(*(access_of(decode_manifest(each.manifest)) for each in _granting(services, name)))
    given |= {
        domain_access(each.name) for each in state.domains.records.values() if each.app == name and each.by_command
    }
    if state.postgres.database_of(name) is not None:  # `db move` gives it one without a release
        given.add(POSTGRES_DATABASE)
    return given


async def check_images(
    services: AppComponents, principal: Principal, manifest: Manifest, bundle: str | None, stored: Sequence[str]
) -> None:
    """Refuse stored images, and a registry login for an image that the app has not been given."""
    if stored:
        _refuse(principal, manifest.name, {"an image from the mesh's store"})
    hosts = set(RegistryLogins(services.ledger, services.keys).hosts())
    if services.config.network.registries.hub_mirror.partition("/")[0] in hosts:
        hosts.add(DOCKER_HUB)  # its images are pulled with the mirror's login
    if hosts and (wanted := await _private_images(services, manifest, bundle, hosts)):
        for release in _granting(services, manifest.name):
            given = await _private_images(services, decode_manifest(release.manifest), release.bundle, hosts)
            _refuse(principal, manifest.name, {f"the registry login for {name}" for name in wanted - given})


async def check_return_to(services: AppComponents, principal: Principal, target: Release, manifest: Manifest) -> None:
    """Refuse a rollback to a release that, with this manifest, has something which the owner has taken away since."""
    check_access(services, principal, manifest)
    await check_images(services, principal, manifest, target.bundle, ())
    if has_left_repository(services, target):
        _refuse(principal, manifest.name, {f"the repository {manifest.commit.repository}"})


def has_left_repository(services: AppComponents, release: Release) -> bool:
    """Return whether a release came from a repository, and a later one from another."""
    later = [
        each
        for (app, number), each in services.ledger.state.releases.items()
        if app == release.app and number > release.number
    ]
    own, *others = (decode_manifest(each.manifest).commit.repository for each in (release, *later))
    return bool(own) and any(parse_remote(url).identity != parse_remote(own).identity for url in others if url)


def _granting(services: AppComponents, name: str) -> list[Release]:
    """Return the app's current release, and its newest if that is another."""
    services.scheduler.manifest_of(name)  # raises if the app was removed meanwhile
    state = services.ledger.state
    numbers = {state.apps[name].current, max(number for app, number in state.releases if app == name)}
    return [state.releases[name, number] for number in numbers]


async def _private_images(
    services: AppComponents, manifest: Manifest, bundle: str | None, hosts: Collection[str]
) -> set[str]:
    """Name the images, without their tags, that a release pulls from registries with a login."""
    if (container := manifest.container) is None:
        return set()
    references = {container.image}
    if container.dockerfile is not None and bundle is not None:
        await services.scheduler.fetch_source(bundle, deadline=deadline_in(FETCH_S))
        folder = Path(await trio.to_thread.run_sync(_scratch, services.home.checkouts))
        try:
            await services.bundles.unpack(bundle, folder / "source")
            references = await trio.to_thread.run_sync(_base_images, folder / "source", container.dockerfile)
        finally:
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(remove_tree, folder)
    names = set()
    for text in references:
        with suppress(ValueError):  # the build reports an invalid reference, and pulls nothing for it
            if (reference := parse_reference(text)).host in hosts:
                names.add(reference.name)
    return names


def _scratch(checkouts: Path) -> str:
    checkouts.mkdir(mode=0o711, exist_ok=True)
    return tempfile.mkdtemp(prefix="dockerfile-", dir=checkouts)


def _base_images(source: Path, file: Dockerfile) -> set[str]:
    """Read a Dockerfile as a build does, for every architecture. Blocks."""
    references: set[str] = set()
    for architecture in ARCHITECTURES.values():
        with suppress(UsageError):  # a build for that architecture fails in the same way, before it pulls
            recipe = plan_build(read_script(source, file.path, file.text), file.target, dict(file.args), architecture)
            references |= set(recipe.bases.values())
    return references


def some_of(added: Collection[str]) -> str:
    more = f" and {len(added) - NAMED_MAX} more" if len(added) > NAMED_MAX else ""
    return ", ".join(sorted(added)[:NAMED_MAX]) + more


def _refuse(principal: Principal, app: str, added: Collection[str]) -> None:
    if added:
        why = f"the release would give {app} {some_of(added)}"
        hint = "deploy this version once as the owner, or with a token that has the scopes deploy and data"
        raise RefusedError(f"permission denied for {principal.name}", why=why, hint=hint, code="scope.app")
