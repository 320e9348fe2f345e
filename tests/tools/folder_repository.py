"""A double of the mesh's snapshot store that keeps one restic repository in a folder.

Serve it with `serve_repository(FolderRepository(path), check_write=allow)`.
"""

from __future__ import annotations

from pathlib import Path


async def allow():
    """Refuse no write."""


class FolderRepository:
    def __init__(self, folder: Path) -> None:
        self.folder = folder

    async def size(self, path):
        file = self.folder / path
        return file.stat().st_size if file.exists() else None

    async def read(self, path, first, end, emit):
        with (self.folder / path).open("rb") as file:
            file.seek(first)
            await emit(file.read(end - first))

    async def write(self, path, chunks, size_bytes):
        content = b"".join([chunk async for chunk in chunks])
        (self.folder / path).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / path).write_bytes(content)

    async def delete(self, path):
        (self.folder / path).unlink(missing_ok=True)

    async def pages(self, folder):
        yield [(file.name, file.stat().st_size) for file in sorted((self.folder / folder).glob("*"))]
