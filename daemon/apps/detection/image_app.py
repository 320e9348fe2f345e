"""The manifest of an app that is deployed from an image alone, without a project."""

from __future__ import annotations

import hashlib

from daemon.apps.detection.detect import as_detection, check_name, name_from
from daemon.apps.detection.project import Draft
from daemon.documents.detection import Detection
from mesh.errors import UsageError
from scheduler.images.reference import Reference, parse_reference


def detect_image(image: str, name: str) -> Detection:
    """Write the manifest. It ends with the comment that marks a manifest as detected, with the id of `image_id`.

    Args:
        name: The app's name, instead of the last part of the repository's.
    """
    reference, draft = read_reference(image), Draft("", False)
    draft.summary = f"the image {image}"
    if name:
        draft.choose("name", check_name(name), "as requested")
    else:
        draft.choose("name", name_from(reference.repository.rpartition("/")[2]), "from the image's name")
    draft.choose("image", image, "as requested" if image == str(reference) else f"it stands for {reference}")
    found = as_detection(draft)
    found["manifest"] = f"{found['manifest']}# detected in project {image_id(image)}\n"
    return found


def image_id(image: str) -> str:
    """Return the id that takes the place of a project's. All tags and spellings of a repository share it."""
    return hashlib.sha256(f"image\0{read_reference(image).name}".encode()).hexdigest()[:16]


def read_reference(image: str) -> Reference:
    """Parse a reference that the user gave, or raise UsageError."""
    try:
        return parse_reference(image)
    except ValueError as error:
        shown = image.rpartition("@")[2] if "@" in image and "@sha" not in image else image  # without USER:PASSWORD
        raise UsageError(f"invalid image name {shown[:100]!r}", why=str(error)) from error
