# Generated from daemon/apps/source/container_manifest.py by `make docs`. Do not edit.
"""Reads the container keys of a valid manifest, and applies the flags of `freecloud deploy` to them."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

UPLOAD_KEYS = ("image", "dockerfile", "files", "platform")
"""The keys that decide what the command builds and uploads."""

_MAY_BE_CONTAINER = re.compile(r"image|dockerfile")
_UNSET = ("", "~", "null", "false", "no", "off")


def container_keys(text: str, stored: Mapping[str, str | None], *, is_detected: bool) -> dict[str, Any] | None:
    """Return the `UPLOAD_KEYS` that the release will have, with every scalar as text, or None for a process app.

    Args:
        stored: The app's stored settings. They override a detected manifest, and otherwise only add to it.
    """
    if not _MAY_BE_CONTAINER.search(" ".join([text, *stored])):
        return None
    from freecloud._shared.detection_config_files import parse_yaml

    keys = parse_yaml(text, "app.yaml")
    for key in UPLOAD_KEYS:
        if key in stored and (is_detected or key not in keys):
            value = stored[key] or ""
            keys[key] = parse_yaml(value, key) if value.lstrip().startswith("{") else value
    found = {key: keys[key] for key in UPLOAD_KEYS if key in keys and str(keys[key]).lower() not in _UNSET}
    if str(found.get("dockerfile")).lower() in ("true", "yes", "on", "{}"):
        found["dockerfile"] = True
    return found if "image" in found or "dockerfile" in found else None
