"""Warns when a release changes a file of which a `writes` volume has the app's own version, which hides it."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from itertools import batched

import trio

from daemon.apps.volumes.messages import FIND_FILES, PATH_BYTES_MAX, PATHS_MAX, FindFiles
from daemon.apps.volumes.written_data import NAMES_MAX
from daemon.base.clock import deadline_in
from daemon.cluster.remote_errors import by_name
from daemon.deploys.components import AppComponents
from mesh.errors import FreecloudError
from mesh.names import NodeId
from scheduler.agent.file_kinds import is_compiled
from scheduler.manifest.drafts import Draft
from scheduler.manifest.manifest import VolumeSpec
from scheduler.volumes.choice import covers

CHECK_S = 30.0


async def hidden_file_warnings(services: AppComponents, draft: Draft, bundle: str) -> list[str]:
    """Return one line that names the files whose new version in this bundle the app will not see, or none."""
    app, base = draft.manifest.name, draft.base
    record = services.ledger.state.volumes.apps.get(app)
    # A found folder becomes a `writes` volume in a release that has files there.
    specs = tuple(each for each in draft.manifest.volumes if each.is_merged or each.is_found)
    if base is None or base.bundle == bundle or record is None or not specs or draft.manifest.container is not None:
        return []
    if not services.bundles.has(bundle):  # a later step reports that
        return []
    try:
        await services.scheduler.fetch_source(base.bundle, deadline=deadline_in(CHECK_S))
        changed = await _changed_files(services, base.bundle, bundle, specs)
        hidden = await _stored_files(services, record.node, app, specs, changed)
    except FreecloudError as error:
        cause = by_name(services, error).what
        return [f"warning: cannot check whether the volumes of {app} hide files that this release changes: {cause}"]
    return [_warning(app, hidden)] if hidden else []


async def _changed_files(services: AppComponents, old: str, new: str, specs: Sequence[VolumeSpec]) -> list[str]:
    def can_be_hidden(path: str) -> bool:
        if is_compiled(path) or not path.isprintable() or len(path.encode()) > PATH_BYTES_MAX:
            return False
        return any(covers(spec, path) for spec in specs)

    before = await services.bundles.digests(old, can_be_hidden)
    after = await services.bundles.digests(new, can_be_hidden)
    return sorted(path for path, digest in after.items() if before.get(path) != digest)


async def _stored_files(
    services: AppComponents, node: NodeId, app: str, specs: tuple[VolumeSpec, ...], paths: Sequence[str]
) -> list[str]:
    deadline, found = trio.current_time() + CHECK_S, list[str]()
    for batch in batched(paths, PATHS_MAX, strict=False):
        request = FindFiles(app, specs, batch)
        async with services.peers.stream(node, FIND_FILES, request, deadline=deadline) as answers:
            async for answer in answers:
                found += answer.paths
    return found


def _warning(app: str, hidden: Sequence[str]) -> str:
    shown = hidden[:NAMES_MAX]
    names = ", ".join(shown)
    if len(hidden) > len(shown):
        names += f" and {len(hidden) - len(shown)} more"
    words = shlex.join(f"./{path}" if path.startswith("-") else path for path in shown)
    return (
        f"warning: this release changes {names}, but {app} keeps the version that it has written; to discard that "
        f"and take the release's, run `freecloud apps exec {app} -- rm {words}` and `freecloud apps restart {app}`"
    )
