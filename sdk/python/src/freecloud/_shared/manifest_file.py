# Generated from daemon/apps/source/manifest_file.py by `make docs`. Do not edit.
"""Finds a project's app.yaml, changes the app name in it, inspects some of its keys, and locates its mistakes."""

from __future__ import annotations

import json
import os
from pathlib import Path

from freecloud._shared.detection_config_files import YAML_DEPTH_MAX, parse_yaml
from freecloud.errors import UsageError

NAMES = ("app.yaml", "app.yml")
MANIFEST_BYTES_MAX = 256 * 1024


def find_manifest(folder: Path) -> Path | None:
    """Return the folder's manifest, if it has one."""
    found = [folder / name for name in NAMES if os.path.lexists(folder / name)]
    if len(found) > 1:
        raise UsageError(f"both {found[0]} and {found[1]} exist", hint="remove one, or choose one with --manifest")
    return found[0] if found else None


def renamed(text: str, name: str) -> str:
    return with_value(text, "name", name)


def with_value(text: str, wanted: str, new: str) -> str:
    """Replace the value of a top-level key that a valid manifest has, leaving every other line where it is."""
    from freecloud._shared.manifest_yaml_reader import normalized, read_documents

    text = normalized(text)
    (top,) = read_documents(text, YAML_DEPTH_MAX)
    value = next(value for key, value in top.value if key.value == wanted)
    start, end = value.start_mark.index, value.end_mark.index
    return text[:start] + json.dumps(new) + "\n" * text.count("\n", start, end) + text[end:]


def asks_for_database(text: str) -> bool:
    """Return whether a valid manifest has `database: true`, names an engine or shares another app's database."""
    value = parse_yaml(text, "app.yaml").get("database", "") if "database" in text else ""
    return str(value).lower() not in ("false", "no", "off", "null", "~", "")


def why_no_folder(path: Path) -> str:
    return "it is not a folder" if path.exists() else "it does not exist"
