"""Turns the deploy of a Procfile's further process into a deploy of its main app that lists this process."""

from __future__ import annotations

import json
import re

from consensus.ledger.ledger_state import LedgerState
from daemon.apps.detection.processes import JOINS, MAIN_MANIFEST, process_entry
from daemon.apps.projects.process_manifests import project_id
from daemon.apps.projects.processes import current_release, running_processes
from daemon.deploys.caller import require_own_app
from daemon.web.auth import Principal
from mesh.errors import UsageError
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.drafts import Joining, differences
from scheduler.manifest.manifest import STATIC, decode_manifest, process_app

_PROCESSES = re.compile(r"^processes: .*\n", re.MULTILINE)


def main_deploy(
    state: LedgerState, principal: Principal, file: AppYaml, unedited: AppYaml | None
) -> tuple[AppYaml, Joining] | None:
    """Return the main app's manifest for the deploy of a detected process, or None if that becomes a separate app."""
    text = file.text
    if (found := JOINS.search(text)) is None:
        return None
    process, main, app = found[1], found[2], file.manifest.name
    if main not in state.apps or app != process_app(main, process):
        return None
    release, joining = (
        current_release(state, main),
        Joining(app, {} if unedited is None else differences(unedited, file)),
    )
    manifest, detected = decode_manifest(release.manifest), MAIN_MANIFEST.search(text)
    is_same_project = project_id(text) and project_id(text) == project_id(release.manifest_text)
    if manifest.container is not None or manifest.runtime == STATIC or not (detected or is_same_project):
        return None
    require_own_app(principal, main)
    if detected:
        return _embedded(detected[1], main), joining
    # The client has detected only the process, so the main app keeps the settings of its last deploy.
    running = running_processes(state, manifest).values()
    entries = {name: value for name, value in manifest.processes if name in running}
    own = (unedited or file).manifest
    entries[process] = process_entry(own.command, own.build, manifest.build)
    listed = ", ".join(f'"{name}": {value}' for name, value in entries.items())
    return AppYaml(f"{_PROCESSES.sub('', release.manifest_text)}processes: {{{listed}}}\n"), joining


def _embedded(quoted: str, main: str) -> AppYaml:
    try:
        file = AppYaml(json.loads(quoted))
    except ValueError as error:
        raise UsageError("the comment with the main app's manifest is damaged", hint="deploy again") from error
    if file.manifest.name != main:
        raise UsageError(f"the comment with the main app's manifest does not describe {main}")
    return file
