"""Applies the filter for secret files to the objects of a public bucket."""

from __future__ import annotations

import trio

from mesh.secret_files import holds_private_key, is_secret_path, may_hold_private_key
from storage.index.index_entries import StoredObject
from storage.objects.service import Files

SCAN_PAGES_MAX = 20
SCAN_S_MAX = 5.0


async def is_withheld(files: Files, bucket: str, stored: StoredObject) -> bool:
    """Return whether an object that `Files.find` returned must be kept from readers without a key."""
    if is_secret_path(stored.key):
        return True
    if not may_hold_private_key(stored.key, stored.content.size_bytes):
        return False
    content = bytearray()

    async def collect(data: bytes | memoryview) -> None:
        content.extend(data)

    cipher = files.keyring.for_decryption(files.bucket(bucket), stored.content.generation).cipher()
    await files.objects.read(stored.content, cipher, collect)
    return holds_private_key(bytes(content))


async def list_withheld(files: Files, bucket: str) -> tuple[list[str], bool]:
    """Return the keys of a bucket's withheld objects, and whether all objects were examined within the limits."""
    found: list[str] = []
    after = ""
    with trio.move_on_after(SCAN_S_MAX):
        for _ in range(SCAN_PAGES_MAX):
            page = files.page(bucket, prefix="", delimiter="", after=after, limit=1000)
            for listed in page.objects:
                await trio.lowlevel.checkpoint()
                stored = files.known(files.bucket(bucket), listed.key)  # a listing lacks the data of inline objects
                if stored is not None and await is_withheld(files, bucket, stored):
                    found.append(stored.key)
            if not (after := page.after):
                return found, True
    return found, False
