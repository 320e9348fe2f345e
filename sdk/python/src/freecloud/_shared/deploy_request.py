# Generated from daemon/apps/source/deploy_request.py by `make docs`. Do not edit.
"""Turns a folder and its manifest into the request that creates a release, and uploads the source that it names."""

from __future__ import annotations

from pathlib import Path
from typing import Any


def commit_fields(folder: Path, uploaded: list[Path]) -> dict[str, Any]:
    from freecloud._shared.git_commit import checkout_of, describe_commit

    if (checkout := checkout_of(folder, uploaded)) is None:
        return {}
    described = describe_commit(folder, checkout.commit)
    return {"commit": checkout.commit, "dirty": checkout.is_dirty, **described}
