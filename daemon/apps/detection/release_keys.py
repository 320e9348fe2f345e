"""Reads the variables and volumes of an app's next release, which detection needs before a node has drafted it."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from daemon.apps.detection.config_files import string, table
from daemon.apps.detection.local_data import Runtime, Search
from daemon.apps.detection.project import Project


class ReleaseKeys:
    """The keys of a manifest, combined with the app's stored settings.

    Args:
        manifest: The keys as `parse_yaml` returns them.
        stored: The stored settings that apply. None stands for a removed key.
        secrets: The names of the app's secrets.
    """

    def __init__(self, manifest: Mapping[str, Any], stored: Mapping[str, str | None], secrets: Collection[str]) -> None:
        keys = {**manifest, **stored}
        env = table(keys.get("env")) | {key[4:]: value for key, value in stored.items() if key.startswith("env.")}
        self.variables: dict[str, str | None] = dict.fromkeys(secrets)
        self.variables |= {name: string(value) for name, value in env.items() if value is not None}
        self.has_database = is_on(keys.get("database")) or "DATABASE_URL" in self.variables
        self._command = string(keys.get("command"))
        self._volumes = keys.get("volumes")

    def has_volumes(self, project: Project, inner: Project, language: str) -> bool:
        """Return whether the release names volumes, or the deploy will add one for a database.

        Args:
            inner: The app's folder in the project.
        """
        if self._volumes is not None:
            return self._volumes not in ({}, "{}")
        search = Search(project, inner, language, Runtime(self._command, self.variables, self.has_database))
        return any(place.is_inside for data in search.databases() for place in data.places)


def is_on(value: object) -> bool:
    return bool(value) and string(value).lower() not in ("false", "no", "off", "null", "~")
