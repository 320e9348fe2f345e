# Generated from daemon/apps/compose/names.py by `make docs`. Do not edit.
"""The names of a project's apps and volumes.

A name depends only on the thing that it names, never on its neighbors, so editing a compose file renames nothing else.
These functions are a stored format: a change would separate deployed projects from their volumes.
"""

from __future__ import annotations

import hashlib
import re

PROJECT_LENGTH_MAX = 30


def project_name(text: str) -> str:
    """Convert the name of a folder or a project as Compose does, but with hyphens for underscores. May return ""."""
    kept = re.sub(r"[^a-z0-9_-]", "", text.lower())
    return _fitted(kept, PROJECT_LENGTH_MAX) if _slug(kept) else ""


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
