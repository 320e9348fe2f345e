# Generated from daemon/apps/source/deployed_app.py by `make docs`. Do not edit.
"""Looks up a deployed app, so that a deploy neither overwrites another project's app nor switches its database."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from freecloud.documents.apps import App

URL = "DATABASE_URL"
_EXTERNAL = re.compile(r"(?!sqlite)[^/]*://(?!(?:[^/]*@)?(?:localhost|127\.0\.0\.1|\[::1\])(?:[:/]|$))")


def names_external_database(values: Mapping[str, str]) -> bool:
    """Return whether the variables have a DATABASE_URL that a deployed app could reach."""
    return _EXTERNAL.match(values.get(URL, "")) is not None


def foreign_origin(app: App | None, folder: Path) -> str:
    """Say where an app came from, unless it is absent or was detected in this project."""
    from freecloud._shared.identity import folder_ids

    if app is None:
        return ""
    if not app["project"]:
        return "it was deployed from a manifest"
    if {app["project"], *app.get("project_ids", ())}.isdisjoint(folder_ids(folder)):
        return "it was deployed from another project"
    return ""
