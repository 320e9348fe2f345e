"""Chooses the manifest with which `freecloud deploy` deploys `--image` or `--image-archive`."""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from cli import output
from daemon.apps.detection.image_app import detect_image, image_id, read_reference
from daemon.apps.source.deployed_app import find_app
from daemon.apps.source.detection import report
from daemon.client import Client
from mesh.errors import ConflictError, UsageError

if TYPE_CHECKING:
    from daemon.documents.apps import App


def image_manifest(options: argparse.Namespace, client: Client, tags: Sequence[str]) -> str:
    """Write the manifest of an image alone, and report it.

    Args:
        tags: The name of the image in each archive; "" for one without a name.
    """
    image = options.image or next(filter(None, tags), "")
    if not image and not options.name:
        raise UsageError("the image in the archive has no name", hint="name the app with --name")
    image = image or f"localhost/{options.name}"
    found = detect_image(image, options.name or "")
    if not options.name:
        _check_same_image(find_app(client, found["name"]), image)
    if not options.json and options.image:
        report(found, f"chose these settings for {found['summary']}:", output)
    elif not options.json:
        output.note(f"deploying {found['summary']} from the archive as {found['name']}")
    assert found["manifest"] is not None
    return found["manifest"]


def _check_same_image(app: App | None, image: str) -> None:
    """Raise ConflictError if a name that was made from the image's belongs to an unrelated app."""
    if app is None or app["project"] == image_id(image):
        return
    name, container = app["name"], app.get("container")
    origin = "a folder" if app["project"] else "a manifest"
    if container and container["project"]:
        origin = f"the compose project {container['project']}"
    elif container and container["image"] and app["project"]:
        origin = f"the image {container['image']}"
    hint = f"choose another name with `--name OTHER`, or replace that app with `--name {name}`"
    raise ConflictError(f"an app named {name} already exists", why=f"it was deployed from {origin}", hint=hint)


def check_archive_fits(path: Path, image: str, tags: Sequence[str]) -> None:
    """Refuse to give the app of an app.yaml that the user did not name the image of another repository."""
    names = {read_reference(tag).repository.rpartition("/")[2] for tag in tags if tag}
    if image and names and read_reference(image).repository.rpartition("/")[2] not in names:
        raise UsageError(
            f"the archive has the image {next(filter(None, tags))}, but {path} names {image}",
            hint=f"add `--manifest {path}` to run it as that app, or deploy it alone from another folder",
        )
