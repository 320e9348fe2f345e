"""The names of a project's apps and volumes.

A name depends only on the thing that it names, never on its neighbors, so editing a compose file renames nothing else.
These functions are a stored format: a change would separate deployed projects from their volumes.
"""

from __future__ import annotations

import hashlib
import re

PROJECT_LENGTH_MAX = 30
APP_LENGTH_MAX = 40
VOLUME_LENGTH_MAX = 30


def project_name(text: str) -> str:
    """Convert the name of a folder or a project as Compose does, but with hyphens for underscores. May return ""."""
    kept = re.sub(r"[^a-z0-9_-]", "", text.lower())
    return _fitted(kept, PROJECT_LENGTH_MAX) if _slug(kept) else ""


def app_name(project: str, service: str) -> str:
    return _fitted(f"{project}-{_slug(service) or _digest(service)}", APP_LENGTH_MAX)


def named_volume(name: str) -> str:
    """Name a volume of the top-level `volumes`. A name that is already valid stays."""
    return _fitted(name, VOLUME_LENGTH_MAX)


def folder_volume(project: str, path: str) -> str:
    """Name the volume for a bind mount, by its path: absolute, or relative to the project."""
    return _with_digest(path.rpartition("/")[2], f"folder {project} {path}", VOLUME_LENGTH_MAX)


def anonymous_volume(app: str, target: str) -> str:
    return _with_digest(target.rpartition("/")[2], f"anonymous {app} {target}", VOLUME_LENGTH_MAX)


def file_volume(app: str, target: str) -> str:
    """Name the volume that keeps a container's changes to a mounted file."""
    return _with_digest(target.rpartition("/")[2], f"file {app} {target}", VOLUME_LENGTH_MAX)


def secret_name(kind: str, name: str) -> str:
    """Name the app's secret that holds a compose secret or config."""
    words = f"COMPOSE_{kind}_{_slug(name)[:60]}".replace("-", "_").upper()
    return f"{words}_{_digest(name).upper()}"


def _slug(text: str) -> str:
    return re.sub(r"[^a-z0-9-]", "-", text.lower()).strip("-")


def _fitted(text: str, length_max: int) -> str:
    slug = _slug(text)
    return slug if 0 < len(slug) <= length_max else _with_digest(slug, text, length_max)


def _with_digest(text: str, identity: str, length_max: int) -> str:
    digest = _digest(identity)
    return f"{_slug(text)[: length_max - len(digest) - 1].rstrip('-') or 'v'}-{digest}"


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode("utf-8", "surrogatepass")).hexdigest()[:6]
