# Generated from daemon/apps/detection/stored_settings.py by `make docs`. Do not edit.
"""Carries an app's stored settings into a manifest that will be saved, because a deploy drops those that it names."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from freecloud.documents.apps import App


def stored_settings(app: App | None) -> dict[str, str | None]:
    """Return an app's stored settings, with None for a removed key."""
    if app is None:
        return {}
    values = {each["key"]: each["value"] or "" for each in app["settings"] if each["origin"] == "stored"}
    return {**dict.fromkeys(app["removed_settings"]), **values}


def stored_variables(app: App | None) -> list[str]:
    """Return the names of the variables that `apps set` gave an app."""
    keys = (key for key, value in stored_settings(app).items() if value is not None)
    return [key.removeprefix("env.") for key in keys if key.startswith("env.")]
