# Generated from cli/commands/deploy.py by `make docs`. Do not edit.
"""`freecloud deploy`: find or detect the manifest, upload the source or image, and wait until the app is healthy."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from freecloud.documents.apps import CheckedManifest

MANIFEST_BYTES_MAX = 256 * 1024


def _commit_fields(folder: Path, uploaded: list[Path], checked: CheckedManifest) -> dict[str, Any]:
    from freecloud._shared.git_commit import checkout_of, describe_commit

    if (checkout := checkout_of(folder, uploaded)) is None:
        return {}
    described = describe_commit(folder, checkout.commit) if checked.get("stores_commits") else {}
    return {"commit": checkout.commit, "dirty": checkout.is_dirty, **described}


def _why_no_folder(path: Path) -> str:
    return "it is not a folder" if path.exists() else "it does not exist"
