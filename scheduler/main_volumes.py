"""Decides whether a process uses the volumes of its main app, and which those are. No I/O.

A process's release only says that it uses them. Its node reads them from the main app's release before each start, so
no rollback of the process can bring back a volume that the main app has replaced.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from consensus.ledger.records import Release
from mesh.levels import GATE
from scheduler.manifest.container_spec import SharedMount
from scheduler.manifest.manifest import Manifest, decode_manifest
from scheduler.planning.model import serving_release
from scheduler.planning.scaling import replicas_after
from scheduler.runtimes.messages import ReplicaPlan

if TYPE_CHECKING:
    from consensus.ledger.ledger_state import LedgerState

SHARING_LEVEL = 31
"""Below this feature level a process stays apart, and the first deploy after the upgrade gives it the volumes."""


def needs_main_volumes(process: Manifest, main: Manifest) -> bool:
    """Check whether the main app has volumes, and the process has neither its own nor `volumes: {}`."""
    has_own = bool(process.volumes) or (process.container is not None and bool(process.container.mounts))
    return bool(main.volumes) and not has_own and not process.discards_files


def sharing_obstacle(state: LedgerState, process: Manifest, main: Manifest) -> str:
    """Return why a process cannot run on the volumes of its main app, or ""."""
    replicas = replicas_after(state.apps.get(process.name), replace(process, uses_main_volumes=False))
    if max(replicas, process.autoscale.max if process.autoscale else 0) > 1:
        return "it can have more than one replica"
    if (process.container is None) != (main.container is None):
        return "only one of them is a container"
    if main.container is not None and _has_linked_files(main):
        return f"{main.name} has files beside those of its image, and containers share only folders"
    record = state.volumes.apps.get(main.name)
    labels = main.constraints if record is None else state.members[record.node].labels
    has_other_node = process.node not in ("", main.node)
    if has_other_node or not set(process.constraints) <= {*main.constraints, *labels}:
        return f"its `node` or `constraints` differ from those of {main.name}"
    return ""


def _has_linked_files(main: Manifest) -> bool:
    from scheduler.volumes.layer_data import LINKED_PATH

    return any(each.path == LINKED_PATH for each in main.volumes)


def should_use_main_volumes(state: LedgerState, process: Manifest, main: Manifest) -> bool:
    if not GATE.allows(SHARING_LEVEL) or not needs_main_volumes(process, main):
        return False
    return not sharing_obstacle(state, process, main)


def release_with_volumes(state: LedgerState, main: str) -> Release | None:
    """Return the release of an app whose volumes its processes see: the one that serves.

    The next one counts if it cannot start while a process still writes to a volume that it copies or converts.
    """
    if (app := state.apps.get(main)) is None:
        return None
    current = state.releases[main, app.current]
    serving = state.releases.get((main, serving_release(app)), current)
    before, after = decode_manifest(serving.manifest), decode_manifest(current.manifest)
    is_copying = any(each.sources and each.name not in before.volume_names for each in after.volumes)
    is_converting = (before.container is None) != (after.container is None)
    return current if is_copying or is_converting else serving


def with_main_volumes(state: LedgerState, plan: ReplicaPlan) -> ReplicaPlan:
    """Give the plan of a process the volumes of its main app. If there are none that it can use, it does not start."""
    plan = replace(plan, uses_main_volumes=True, volumes=())
    if (release := release_with_volumes(state, plan.main_app)) is None:
        return plan
    main = decode_manifest(release.manifest)
    if (plan.container is None) != (main.container is None):
        return plan
    if plan.container is None:
        return replace(plan, volumes=main.volumes)
    mounts = [SharedMount(each.path, main.name, each.name) for each in main.volumes if each.path]
    return replace(plan, container=replace(plan.container, mounts=tuple(mounts)))
