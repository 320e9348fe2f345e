"""Carries an app's data and secrets from its running release into a manifest that was detected anew. No I/O."""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Mapping

from consensus.ledger.records import Release
from scheduler.manifest.app_yaml import AppYaml
from scheduler.manifest.flat_yaml import flatten, unflatten
from scheduler.manifest.manifest import Manifest, decode_manifest
from scheduler.manifest.masking import is_masked, masked_text
from scheduler.manifest.servers import SERVERS

DATA_KEYS = ("database", "bucket", "volumes", "mounts", "folders", "secrets", *SERVERS)
"""The keys that connect an app to its data, or to secrets of the mesh. An app's own secrets need no key."""

_DATABASE_VARIABLE = re.compile(r"env\.(\w+_)?(DB_|DATABASE_|PG|POSTGRES|MYSQL)\w*")


def carried_settings(file: AppYaml, base: Release, stored: Collection[str]) -> dict[str, str]:
    """Return the settings of the running release that replace or complete those of a detected manifest.

    Args:
        stored: The keys of the stored settings, which override both.
    """
    detected, flat = file.manifest, file.settings
    before, written = decode_manifest(base.manifest), flatten(base.manifest_text)
    carried = {key: written[key] for key in DATA_KEYS if key in written}
    if carried.keys() & SERVERS.keys():
        carried |= {key: value for key, value in written.items() if key.startswith("server_variables.")}
    carried |= _data_variables(before, written, flat)
    if is_masked(command := flat.get("command", "")) and command == masked_text(before.command):
        carried["command"] = before.command  # detection has kept the command that the node showed it
    has_same_volumes = {each.name for each in before.volumes} <= {each.name for each in detected.volumes}
    if has_same_volumes and not before.discards_files:
        carried.pop("volumes", None)  # render.yaml may change the size or the path of its disk
    if "database" in carried and (before.extensions or detected.extensions):
        added = detected.extensions if before.uses_postgres else ()
        carried["extensions"] = json.dumps(sorted({*before.extensions, *added}))
    # A generated value would take the place of the one that the app has.
    if given := [name for name in detected.generated_secrets if name in (*dict(before.env), *before.secrets)]:
        carried["generated_secrets"] = json.dumps([name for name in detected.generated_secrets if name not in given])
        carried |= {f"env.{name}": written[f"env.{name}"] for name in given if f"env.{name}" in written}
    return {key: value for key, value in carried.items() if key not in stored and value != flat.get(key)}


def _data_variables(before: Manifest, written: Mapping[str, str], detected: Collection[str]) -> dict[str, str]:
    """Return the running release's variables that may say where its data is: in a folder, or on a server of its own."""
    has_folders = bool(before.volumes or written.keys() & {"volumes", "mounts", "folders"})
    kept = {}
    for key, value in written.items():
        if not key.startswith("env."):
            continue
        if key in detected:
            is_needed = any(volume.path in value for volume in before.volumes)
        else:
            is_needed = has_folders or ("database" not in written and _DATABASE_VARIABLE.fullmatch(key) is not None)
        if is_needed:
            kept[key] = value
    return kept


def with_settings(name: str, file: AppYaml, settings: Mapping[str, str]) -> AppYaml:
    """Write a detected manifest with other settings. Its comments stay, because some instruct the node."""
    comments = "".join(f"{line}\n" for line in file.text.split("\n") if line.startswith("#"))
    return AppYaml(unflatten(name, {**file.settings, **settings}) + comments)
