"""Reads the container keys of a valid manifest, and applies the flags of `freecloud deploy` to them."""

from __future__ import annotations

import json
import posixpath
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

from daemon.apps.source.manifest_file import with_value
from daemon.apps.source.options import DeployOptions, dockerfile_in
from mesh.errors import UsageError

UPLOAD_KEYS = ("image", "dockerfile", "files", "platform")
"""The keys that decide what the command builds and uploads."""

_MAY_BE_CONTAINER = re.compile(r"image|dockerfile")
_UNSET = ("", "~", "null", "false", "no", "off")


class Dockerfile(NamedTuple):
    """The manifest's `dockerfile`. Both paths are relative to the source."""

    path: str
    context: str
    target: str
    args: dict[str, str]
    text: str = ""  # the file's content, if the manifest has it


def container_keys(text: str, stored: Mapping[str, str | None], *, is_detected: bool) -> dict[str, Any] | None:
    """Return the `UPLOAD_KEYS` that the release will have, with every scalar as text, or None for a process app.

    Args:
        stored: The app's stored settings. They override a detected manifest, and otherwise only add to it.
    """
    if not _MAY_BE_CONTAINER.search(" ".join([text, *stored])):
        return None
    from daemon.apps.detection.config_files import parse_yaml

    keys = parse_yaml(text, "app.yaml")
    for key in UPLOAD_KEYS:
        if key in stored and (is_detected or key not in keys):
            value = stored[key] or ""
            keys[key] = parse_yaml(value, key) if value.lstrip().startswith("{") else value
    found = {key: keys[key] for key in UPLOAD_KEYS if key in keys and str(keys[key]).lower() not in _UNSET}
    if str(found.get("dockerfile")).lower() in ("true", "yes", "on", "{}"):
        found["dockerfile"] = True
    return found if "image" in found or "dockerfile" in found else None


def is_container_file(text: str) -> bool:
    """Return whether an unchecked manifest names an image or a Dockerfile. Raises UsageError if it is not YAML."""
    return container_keys(text, {}, is_detected=False) is not None


def dockerfile_of(keys: Mapping[str, Any]) -> Dockerfile:
    """Read `dockerfile` in any of its three forms."""
    value = keys["dockerfile"]
    given: dict[str, Any] = value if isinstance(value, dict) else {"path": value} if isinstance(value, str) else {}
    context = posixpath.normpath(given.get("context") or ".")
    path = posixpath.normpath(given.get("path") or posixpath.join(context, "Dockerfile"))
    return Dockerfile(path, context, given.get("target") or "", dict(given.get("args") or {}), given.get("text") or "")


def apply_flags(
    options: DeployOptions,
    text: str,
    container: Mapping[str, Any] | None,
    stored: Mapping[str, str | None],
    *,
    path: Path | None,
    source: Path,
    has_archives: bool,
) -> dict[str, str]:
    """Return the manifest fields of the deploy request. Raises UsageError for a flag that does not fit the manifest.

    The node stores the differences between `unedited_manifest` and `manifest` as settings. So `--port` lasts, and
    `--image` replaces an image from `apps set`.

    Args:
        path: The manifest's file; None if it was detected.
    """
    if options.build and (container is None or "dockerfile" not in container):
        hint = "add --dockerfile" if path is None else f"add `dockerfile: true` to {path}"
        raise UsageError("--build needs a Dockerfile", why="the app is not built from one", hint=hint)
    if path is not None:
        _check_against_file(options, container or {}, path, source)
        if has_archives and not container:
            raise UsageError(f"--image-archive cannot be used with {path}", why="it has no `image:` or `dockerfile:`")
        return {"manifest": with_value(text, "image", options.image) if options.image else text}
    unedited = text
    if (options.image or has_archives) and (earlier := stored.get("image")):
        unedited = with_value(text, "image", earlier)
    if options.port and container is None:
        raise UsageError("--port needs a container", why="a process app listens on $PORT", hint="omit the flag")
    text += "".join(f"{key}: true\n" for key in options.servers)
    if options.published and container is None:
        raise UsageError(
            "--publish needs a container", hint="for a process app, use `freecloud apps set APP publish=N`"
        )
    if options.folders:
        text += f"folders: {json.dumps(options.folders, ensure_ascii=False)}\n"
    for key, value in (*options.published, *[("port", options.port)] * bool(options.port)):
        text = re.sub(rf"(?m)^{key}: .*\n", "", text) + f"{key}: {value}\n"
    return {"manifest": text} if text == unedited else {"manifest": text, "unedited_manifest": unedited}


def _check_against_file(options: DeployOptions, container: Mapping[str, Any], path: Path, source: Path) -> None:
    why = "the manifest decides how the app runs"
    if options.port:
        raise UsageError(f"--port cannot be used with {path}", why=why, hint=f"set `port: {options.port}` there")
    if ports := dict(options.published).get("publish"):
        raise UsageError(f"--publish cannot be used with {path}", why=why, hint=f"set `publish: {ports}` there")
    if key := next(iter(options.servers), ""):
        raise UsageError(f"--{key} cannot be used with {path}", why=why, hint=f"set `{key}: true` there")
    if options.folders:
        raise UsageError(f"--mount cannot be used with {path}", why=why, hint="set `folders` there")
    if options.detect:
        raise UsageError(f"--detect cannot be used with {path}", why=why, hint="run `freecloud init --force`")
    if options.image and "image" not in container:
        raise UsageError(f"--image cannot be used with {path}", why="it has no `image:` to replace")
    if options.dockerfile:
        named = dockerfile_in(source, options.dockerfile)
        if "dockerfile" not in container or named not in ("", dockerfile_of(container).path):
            hint = f"set `dockerfile: {named or 'true'}` there"
            raise UsageError(f"--dockerfile contradicts {path}", why=why, hint=hint)
