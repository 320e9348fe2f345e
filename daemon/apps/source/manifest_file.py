"""Finds a project's app.yaml, changes the app name in it, inspects some of its keys, and locates its mistakes."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Collection, Mapping
from pathlib import Path

from daemon.apps.detection.config_files import YAML_DEPTH_MAX, parse_yaml
from daemon.base.reporting import Warn
from mesh.errors import FreecloudError, UsageError

NAMES = ("app.yaml", "app.yml")
MANIFEST_BYTES_MAX = 256 * 1024
PACKAGE_FILES = {
    "requirements.txt": rb"(?m)^(\xef\xbb\xbf)?[ \t]*[^\s#\xef]",
    "pyproject.toml": rb"(?m)^dependencies\s*=\s*\[\s*[^\s\]]|^\[tool\.poetry\.dependencies\]",
    "package.json": rb'"dependencies"\s*:\s*\{\s*"',
}
"""Files that `install:` takes, each with a sign that it lists a package."""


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
    from scheduler.manifest.yaml_reader import normalized, read_documents

    text = normalized(text)
    (top,) = read_documents(text, YAML_DEPTH_MAX)
    value = next(value for key, value in top.value if key.value == wanted)
    start, end = value.start_mark.index, value.end_mark.index
    return text[:start] + json.dumps(new) + "\n" * text.count("\n", start, end) + text[end:]


def asks_for_database(text: str) -> bool:
    """Return whether a valid manifest has `database: true`, names an engine or shares another app's database."""
    value = parse_yaml(text, "app.yaml").get("database", "") if "database" in text else ""
    return str(value).lower() not in ("false", "no", "off", "null", "~", "")


def warn_of_unused_files(
    text: str, path: Path, source: Path, secrets: Collection[str], stored: Mapping[str, str | None], warn: Warn
) -> None:
    """Name the project's files that a valid manifest does not use, with the lines that would.

    Args:
        secrets: The names of the app's own secrets.
        stored: The app's stored settings, with None for a removed key.
    """
    from daemon.apps.source.detection import manifest_advice

    if packages := uninstalled_packages(text, source):
        warn(f"the packages of {packages} will not be installed; add `install: {packages}` to {path}")
    for warning in manifest_advice(text, path, source, secrets, stored) if source.is_dir() else ():
        warn(warning)


def uninstalled_packages(text: str, source: Path) -> str:
    """Return the name of a file in the source whose packages a valid manifest does not install, if there is one."""
    for name, sign in PACKAGE_FILES.items():
        if (source / name).is_file():
            with (source / name).open("rb") as file:
                if re.search(sign, file.read(256 * 1024)):
                    break
    else:
        return ""
    if re.search(r"""(?m)(^|[{,])\s*["']?(install|build)["']?\s*:|\bruntime["']?\s*:\s*["']?static""", text):
        return ""
    return "" if re.search(r"\b(pip3?|npm|yarn|pnpm|uv) (install|ci|sync|run)\b", text) else name


def why_no_folder(path: Path) -> str:
    return "it is not a folder" if path.exists() else "it does not exist"


def manifest_at(path: Path) -> Path | None:
    """Return the manifest that the path names, or that of the folder if it has one."""
    if path.is_dir():
        return find_manifest(path)
    if path.suffix in (".yaml", ".yml"):
        return path
    raise UsageError(f"cannot deploy {path}", why=why_no_folder(path))


def check_no_process(manifest: Path | None, process: str) -> None:
    """Refuse `--process` for a project that has a manifest."""
    if manifest is not None and process:
        raise UsageError(
            f"--process cannot be used with {manifest}",
            why="a manifest takes the place of the Procfile",
            hint="list the process there, as in `processes: {worker: python worker.py}`, and deploy without --process",
        )


def place_of(error: FreecloudError) -> tuple[int, int] | None:
    """Return the line and the column at which the node found a manifest's mistake."""
    for note in getattr(error, "__notes__", ()):
        line, column = note.split(":")
        return int(line), int(column)
    return None


def placed(error: FreecloudError, text: str, path: Path | None) -> FreecloudError:
    """Return the error with its place in the manifest, as compilers write it. `path` is None for a detected one."""
    if (place := place_of(error)) is None:
        return error
    path = path or Path("detected app.yaml")
    is_compose = re.search(r"(?m)^services:", text)
    hint = f"deploy a compose file with `--compose {path}`" if is_compose else error.hint
    return UsageError(f"{path}:{place[0]}:{place[1]}: {error.what}", why=error.why, hint=hint, code=error.stable_code)
