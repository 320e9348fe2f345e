"""Installs an uploaded build context as its Dockerfile does, but without a container."""

import io
import tarfile
from pathlib import Path

from tests.e2e.wheel import install_source


def unpack(context: bytes, folder: Path) -> Path:
    with tarfile.open(fileobj=io.BytesIO(context), mode="r:gz") as tar:
        for entry in tar:
            path = folder / entry.name
            assert folder in path.resolve().parents and (entry.isfile() or entry.isdir()), entry.name
            if entry.isfile():
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(tar.extractfile(entry).read())
    return folder


def install_context(context: bytes, folder: Path) -> tuple[str]:
    """Build and install the context's wheel in `folder`, and return its `freecloud` command."""
    return install_source(unpack(context, folder.resolve() / "source"), folder)
