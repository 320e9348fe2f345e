"""The child process that packs a directory of a build into an archive, or unpacks one.

    python -m scheduler.builds.portable_archive pack|unpack NAME TREE ARCHIVE

It exits with status 1 after writing the cause to standard error.
"""

from __future__ import annotations

import os
import shutil
import sys
from pathlib import Path

import zstandard

from scheduler.builds.trees import seal
from scheduler.volumes.tools.worker import archives
from scheduler.volumes.tools.worker.protocol import WorkerError

LEVEL = 3
BYTES_MAX = 16 << 30
SPARE_BYTES = 64 << 20


def _header(name: str) -> bytes:
    return f"freecloud build {name}\n".encode()


def pack(name: str, tree: Path, archive: Path) -> None:
    with (
        open(archive, "wb", opener=lambda path, flags: os.open(path, flags, 0o600)) as file,
        zstandard.ZstdCompressor(LEVEL, write_checksum=True).stream_writer(file) as stream,
    ):
        stream.write(_header(name))
        archives.pack(str(tree), stream)


def unpack(name: str, tree: Path, archive: Path) -> None:
    tree.mkdir(mode=0o700)
    with archive.open("rb") as file, zstandard.ZstdDecompressor().stream_reader(file) as stream:
        if stream.read(len(_header(name))) != _header(name):
            raise WorkerError("it belongs to another build")
        archives.unpack(stream, str(tree), min(BYTES_MAX, max(0, shutil.disk_usage(tree).free - SPARE_BYTES)))
    seal(tree, None)


def main() -> None:
    task, name, tree, archive = sys.argv[1:]
    try:
        {"pack": pack, "unpack": unpack}[task](name, Path(tree), Path(archive))
    except (WorkerError, OSError, zstandard.ZstdError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
