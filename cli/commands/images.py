"""`freecloud images`: list and prune the container images in the mesh's store."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING

from cli import output
from cli.options import client_of, verb, verbs
from daemon.base.sizes import format_size

if TYPE_CHECKING:
    from daemon.documents.image_store import ImagesPruned, StoredImage, StoredImages

TIMEOUT_S = 600.0


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    place = verbs(parser, "freecloud images list")
    verb(place, "list", "list the stored images and their releases", list_images, "freecloud images list")
    verb(place, "prune", "delete the unused images now", prune, "freecloud images prune")


def list_images(options: argparse.Namespace) -> int:
    listed: StoredImages = client_of(options).get("/v1/images")
    if options.json:
        output.result(listed)
        return 0
    rows = [_row(image) for image in listed["images"]]
    output.table(["digest", "image", "arch", "size", "state", "releases"], rows, empty="no images")
    if listed["unused_bytes"]:
        unused = f"{format_size(listed['unused_bytes'])} of {format_size(listed['size_bytes'])}"
        output.note(f"unused: {unused}; deleted after a day, or now with `freecloud images prune`")
    return 0


def prune(options: argparse.Namespace) -> int:
    pruned: ImagesPruned = client_of(options).post("/v1/images/prune", timeout=TIMEOUT_S)
    if options.json:
        output.result(pruned)
        return 0
    if pruned["freed_bytes"]:
        output.line(f"deleted {output.count(len(pruned['deleted']), 'image')} ({format_size(pruned['freed_bytes'])})")
    else:
        output.line("nothing to delete")
    if pruned["spared"]:
        spared = output.count(len(pruned["spared"]), "image")
        output.note(f"kept {spared} from the last hour, because a deploy may be in progress")
    return 0


def _row(image: StoredImage) -> list[str]:
    numbers: dict[str, list[str]] = {}
    for each in image["releases"]:
        numbers.setdefault(each["app"], []).append(str(each["release"]))
    names = dict.fromkeys(each["reference"] or "(built)" for each in image["releases"])
    releases = "; ".join(f"{app} {', '.join(listed)}" for app, listed in numbers.items())
    digest = image["digest"].removeprefix("sha256:")[:12]
    return [
        digest,
        ", ".join(names) or "-",
        image["architecture"],
        format_size(image["size_bytes"]),
        image["state"],
        releases or "-",
    ]
