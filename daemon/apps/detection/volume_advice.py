"""Warnings about local data that no volume keeps, with the lines or the command that add the volumes."""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Collection, Mapping
from pathlib import PurePosixPath
from typing import Any

from daemon.apps.detection.config_files import parse_yaml, string, table
from daemon.apps.detection.local_data import JSON, SQLITE, UPLOADS, LocalData, Place, Search
from daemon.apps.detection.manifest_text import volumes_text
from daemon.apps.detection.project import Project
from daemon.apps.detection.shell_lines import api_command
from scheduler.manifest.manifest import VOLUMES_MAX

LOST = "lost with the replica at every deploy and restart"
VOLUMES_OFFER = "# volumes: "
PATH_BYTES_MAX = 255
WRITTEN_IN_PLACE = (SQLITE, "TinyDB", JSON)
"""The stores for which a link to one file is enough. Others rename their file, or put more files beside it."""

_RENAMES = re.compile(r"\bos\.(replace|rename)\(|\brename(Sync)?\(|\bshutil\.move\(")
_CODE = re.compile(r"\.(py|[cm]?[jt]sx?|go|css|html?|sql|prisma)$")
_NOT_CONTENT = re.compile(r"(^|/)(\.git\w+|\.keep|README[\w.]*)$|\.(db|sqlite3?)(-\w+)?$")
_STARTS_IN = re.compile(r"(?:^|[;&] *)cd ([\w./-]+) *(?:&&|;)| --(?:chdir|prefix)[ =]([\w./-]+)")


class Settings:
    """The settings of an app's next release that decide whether its local data is kept.

    Args:
        manifest: The keys of its manifest, as `parse_yaml` returns them.
        stored: Its stored settings that apply. None stands for a removed key.
        secrets: The names of its secrets.
    """

    def __init__(self, manifest: Mapping[str, Any], stored: Mapping[str, str | None], secrets: Collection[str]) -> None:
        keys = {**manifest, **stored}
        env = table(keys.get("env")) | {key[4:]: value for key, value in stored.items() if key.startswith("env.")}
        self.variables: dict[str, str | None] = dict.fromkeys(secrets)
        self.variables |= {name: string(value) for name, value in env.items() if value is not None}
        self.has_database = is_on(keys.get("database")) or "DATABASE_URL" in self.variables
        self.has_bucket = is_on(keys.get("bucket"))
        volumes = keys.get("volumes")
        if isinstance(volumes, str):
            volumes = parse_yaml(str(volumes), "the stored volumes") if volumes.lstrip().startswith("{") else {}
        self.volumes = {
            name: {key: string(text) for key, text in (table(value) or {"path": value}).items()}
            for name, value in table(volumes).items()
        }
        for name, volume in self.volumes.items():
            folder = posixpath.dirname(_path_of(volume)) if "file" in volume else _path_of(volume)
            self.variables[f"FREECLOUD_VOLUME_{name.upper().replace('-', '_')}"] = f"./{folder}"
        self.folder = start_folder(string(keys.get("command")))
        replicas, most = (
            string(keys.get("replicas")),
            keys.get("autoscale.max", table(keys.get("autoscale")).get("max")),
        )
        unfit = {"replicas": replicas not in ("", "0", "1"), "autoscale": string(most) not in ("", "1")}
        self.unfit = [key for key, is_set in (unfit | {"untrusted": is_on(keys.get("untrusted"))}).items() if is_set]
        """The keys that an app with volumes cannot have."""

    def keeps(self, place: Place, *, needs_folder: bool) -> bool:
        """Return whether a volume covers a file or folder."""
        return any(
            place.path == _path_of(volume) and not needs_folder
            if "file" in volume
            else PurePosixPath(place.path).is_relative_to(_path_of(volume))
            for volume in self.volumes.values()
        )


def start_folder(command: str) -> str:
    """Return the folder of the project in which a command starts the app."""
    moves = _STARTS_IN.findall(re.sub(r"\([^()]*\)", "", api_command(command)))
    return posixpath.normpath(posixpath.join(".", *map("".join, moves)))


def is_on(value: object) -> bool:
    return bool(value) and string(value).lower() not in ("false", "no", "off", "null", "~")


def local_data_warnings(
    project: Project, inner: Project, language: str, settings: Settings, file: str, offers: list[str] | None = None
) -> list[str]:
    """Warn of each file database and upload folder for which the app has no volume and no replacement.

    Args:
        inner: The app's folder in the project.
        file: The manifest to add lines to; empty for an app that has none.
        offers: Gets a comment for the manifest, if the app's first volumes would keep data without another change.
    """
    search = Search(inner, language, settings.variables, settings.folder)
    volumes, problems = dict(settings.volumes), []
    for data in (*search.databases(settings.has_database), *(() if settings.has_bucket else search.uploads())):
        text = search.sources.get(data.source, "")
        may_link = data.title in WRITTEN_IN_PLACE and not (data.title == JSON and _RENAMES.search(text))
        lost = [place for place in data.places if not settings.keeps(place, needs_folder=not may_link)]
        if lost or not (data.places or settings.volumes):
            step = _add_volumes(project, volumes, data, lost, settings.folder, may_link)
            problems.append((_problem(data, lost), step, _alternative(data, text)))
    if not problems:
        return []
    line = volumes_text(volumes)  # one value for all warnings, because it replaces the key as a whole
    if file:
        remedy = f"set `volumes: {line}` in {file}" if settings.volumes else f"add `volumes: {line}` to {file}"
        remedy += "".join(f", and remove `{key}`" for key in settings.unfit)
    else:
        unset = "".join(f" --unset {key}" for key in settings.unfit)
        remedy = f"run `freecloud apps set NAME {shlex.quote(f'volumes={line}')}{unset}`"
    is_new = volumes != settings.volumes
    if offers is not None and not (file or settings.volumes or settings.unfit or all(one[1] for one in problems)):
        offers.append(VOLUMES_OFFER + line)
    return [
        f"{problem}; to keep the data, {' and '.join(filter(None, [step, remedy * is_new]))}; {alternative}"
        for problem, step, alternative in problems
    ]


def _problem(data: LocalData, lost: list[Place]) -> str:
    paths = ", ".join(place.path + "/" * place.is_folder for place in lost[:VOLUMES_MAX])
    if data.title == UPLOADS:
        return f"{data.source} saves uploads in {paths or 'a folder'}, which {'are' if lost[1:] else 'is'} {LOST}"
    return f"{data.source} uses {data.title}{f' at {paths}' * bool(paths)}, whose file is {LOST}"


def _alternative(data: LocalData, text: str) -> str:
    """Say what an app needs instead of a volume to run more than one replica."""
    if data.title == UPLOADS:
        return "for more than one replica, set `bucket:` and store the files through S3 instead"
    driver = "psycopg and dj-database-url" if "django.db" in text else "a PostgreSQL driver"
    return f"for more than one replica, install {driver}, read DATABASE_URL and set `database: true` instead"


def _add_volumes(
    project: Project, volumes: dict[str, dict[str, str]], data: LocalData, lost: list[Place], start: str, may_link: bool
) -> str:
    """Add the volumes that keep some data. Return what the user must change in the app first, if anything."""
    name, unplaced = "uploads" if data.title == UPLOADS else "db", []
    for place in lost:
        folder = place.path if place.is_folder else posixpath.dirname(place.path)
        fits = _is_for_data(project, folder, place) and _add(volumes, name, "path", folder)
        if not (fits or (may_link and not place.is_folder and _add(volumes, name, "file", place.path))):
            unplaced.append(place)
    if lost and not unplaced:
        return ""
    folders = [_path_of(volume) for volume in volumes.values() if "file" not in volume]
    stem = "uploads" if data.title == UPLOADS else "data"
    for word in (stem, *(f"{stem}{number}" for number in range(2, 10))):
        folder = posixpath.normpath(posixpath.join(start, word))
        if folder in folders or (_is_for_data(project, folder, None) and _add(volumes, word, "path", folder)):
            if not lost:
                return f"make the app store it in {word}/ (its path is not clear from the source)"
            why = (
                "an absolute path cannot be a volume" if unplaced[0].path.startswith("/") else "it needs its own folder"
            )
            return f"make the app store it in {word}/ ({why})"
    return "make the app store it in one of its volumes"


def _is_for_data(project: Project, folder: str, place: Place | None) -> bool:
    """Return whether a folder can be a volume, which hides the files that later deploys have there."""
    files = [path for path in project.all_paths if path.startswith(f"{folder}/") or path == folder]
    if place is not None and place.is_folder:
        return not any(_CODE.search(path) or path == folder for path in files)
    return all(_NOT_CONTENT.search(path) or (place is not None and path == place.path) for path in files)


def _add(volumes: dict[str, dict[str, str]], name: str, key: str, path: str) -> bool:
    """Add a volume under a free name, unless one covers the path. Return False if a manifest could not have it."""
    new, others = PurePosixPath(path), [PurePosixPath(_path_of(volume)) for volume in volumes.values()]
    if new.is_absolute() or ".." in new.parts or not new.parts or len(path.encode()) > PATH_BYTES_MAX:
        return False
    if any(new.is_relative_to(other) for other in others):
        return True
    if len(volumes) >= VOLUMES_MAX or any(other.is_relative_to(new) for other in others):
        return False
    failover = {key: text for volume in volumes.values() for key, text in volume.items() if key == "failover"}
    names = (name, *(f"{name}{number}" for number in range(2, VOLUMES_MAX + 2)))
    volumes[next(one for one in names if one not in volumes)] = {key: path, **failover}
    return True


def _path_of(volume: Mapping[str, str]) -> str:
    return posixpath.normpath((volume.get("file") or volume.get("path", "")).removeprefix("~/"))
