"""Lists of the images that one tag has for several platforms: Docker's manifest lists and OCI indexes.

Source: the OCI Image Format Specification, "Image Index".
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable

from mesh.errors import UsageError
from scheduler.images.reference import is_digest

WRONG_ARCHITECTURE = "image.architecture"

BASE_VARIANTS = ("", "v1", "v8")
"""The variants that every processor of an architecture runs."""

PLATFORMS_NAMED = 10


def parse_index(content: bytes) -> dict[str, str] | None:
    """Return the digest for each `SYSTEM/ARCHITECTURE`, or None if `content` is not a list of images.

    Entries that are no images, such as attestations, are left out.
    """
    try:
        document = json.loads(content)
    except ValueError, RecursionError:
        return None
    if not isinstance(document, dict) or not isinstance(entries := document.get("manifests"), list):
        return None
    found = []
    for entry in entries:
        if isinstance(entry, dict) and isinstance(platform := entry.get("platform"), dict):
            name, digest = f"{platform.get('os')}/{platform.get('architecture')}", str(entry.get("digest"))
            if is_digest(digest) and re.fullmatch(r"(?!unknown/)[a-z0-9_]{1,20}/[a-z0-9_]{1,20}", name):
                found.append(((platform.get("variant") or "") not in BASE_VARIANTS, name, digest))
    digests: dict[str, str] = {}
    for _, name, digest in sorted(found, key=lambda each: each[0]):
        digests.setdefault(name, digest)
    return digests


def wrong_architecture(image: str, wanted: str, platforms: Iterable[str]) -> UsageError:
    """Describe an image that has only these platforms."""
    names = sorted(platforms)[:PLATFORMS_NAMED]
    return UsageError(
        f"{image} has no image for linux/{wanted}",
        why=f"it is for {', '.join(names)}" if names else "its index lists no platform",
        hint=f"choose another tag, or build it with `--platform linux/{wanted}`",
        code=WRONG_ARCHITECTURE,
    )
