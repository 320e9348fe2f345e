"""Searches the source of a release for data in local files, and adds the volumes that keep it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

import trio

from daemon.apps.detection.data_volumes import DataVolumes, may_get_volumes, with_data_volumes
from daemon.apps.detection.project import TEXT_BYTES_MAX, Project, TextsNeeded
from daemon.apps.detection.sources import may_be_read
from daemon.apps.images.building_syntax import INVALID
from daemon.deploys.components import AppComponents
from daemon.deploys.removed.reuse import predecessor_of
from daemon.deploys.steps.secrets import app_secrets_of
from mesh.errors import ExhaustedError, UsageError
from scheduler.manifest.drafts import Draft
from scheduler.manifest.found_volumes import inherit_volumes
from scheduler.manifest.manifest import decode_manifest
from scheduler.planning.scaling import replicas_after

READ_AHEAD_BYTES = 2 * 1024 * 1024
"""Of the files that the search has not asked for yet. Each further request costs a pass over the whole archive."""


async def with_volumes_of_bundle(services: AppComponents, draft: Draft, bundle: str) -> Draft:
    """Return the draft with the volumes that an uploaded source needs.

    Raises:
        UsageError: The data cannot be kept, and the owner has not said that it may go.
    """
    if not may_get_volumes(draft.manifest) or not services.bundles.has(bundle):  # a later step reports a missing one
        return draft
    texts: dict[str, str] = {}
    needed: list[str] = []
    while True:  # each round reads at least one more file, and the search asks for a bounded number
        try:
            paths, contents = await services.bundles.skim(bundle, _Choice(texts, needed).bytes_of)
        except ExhaustedError, UsageError:
            return draft  # `Scheduler.deploy` reads the archive again, and refuses it for the same reason
        texts |= {path: content.decode(errors="replace") for path, content in contents.items()}
        try:
            found = await volumes_of_source(services, draft, Project(paths, texts), {})
        except TextsNeeded as missing:
            needed = missing.paths
        else:
            notices = (*draft.notices, *found.changes, *(f"warning: {text}" for text in found.warnings))
            return replace(draft, manifest=found.manifest, notices=notices)


class _Choice:
    """Chooses the files to read in one pass over an archive."""

    def __init__(self, known: Mapping[str, str], needed: list[str]) -> None:
        self._known, self._needed = known, needed
        self._spare_bytes = READ_AHEAD_BYTES

    def bytes_of(self, path: str, size_bytes: int) -> int:
        if path in self._needed:
            return TEXT_BYTES_MAX
        if path in self._known or size_bytes > self._spare_bytes or not may_be_read(path):
            return 0
        self._spare_bytes -= size_bytes
        return TEXT_BYTES_MAX


async def volumes_of_source(
    services: AppComponents, draft: Draft, project: Project, new_secrets: Mapping[str, str]
) -> DataVolumes:
    """Search a project, with the app's stored secrets and those that the deploy will store.

    Raises:
        TextsNeeded: The contents of more files are needed.
        UsageError: The data cannot be kept, and the owner has not said that it may go.
    """
    manifest = draft.manifest
    if not may_get_volumes(manifest):
        return DataVolumes(manifest, [], [])
    stored = app_secrets_of(services).read(manifest.name)
    if (removed := await predecessor_of(services, manifest.name)) is not None:
        stored = {**removed.secrets, **stored}
    secrets = {name: each.value for name, each in stored.items()} | dict(new_secrets)
    replicas = replicas_after(services.ledger.state.apps.get(manifest.name), manifest)
    try:
        found = await trio.to_thread.run_sync(with_data_volumes, project, manifest, secrets, replicas)
    except UsageError as error:
        if error.stable_code not in ("detect.invalid", INVALID):
            raise
        return DataVolumes(manifest, [], [f"cannot search the source for data in local files: {error.what}"])
    before = draft.base or draft.removed
    if before is None or found.manifest == manifest:
        return found
    # A new volume starts with the files of one that the running release has at its place.
    return found._replace(manifest=inherit_volumes(found.manifest, decode_manifest(before.manifest)))
