"""Opens a user's tar file within the formats and limits that nodes accept."""

from __future__ import annotations

import tarfile
from typing import Any

EXTENDED_HEADER_BYTES_MAX = 1 << 20


class PortableTarFile(tarfile.TarFile):
    """Detects gzip, bzip2 and xz. `TarFile` would also detect zstd, which nodes refuse after the upload."""

    OPEN_METH = {name: tarfile.TarFile.OPEN_METH[name] for name in ("tar", "gz", "bz2", "xz")}  # noqa: RUF012


class BoundedHeader(tarfile.TarInfo):
    """Refuses a huge extended header, which `tarfile` would read into memory."""

    def _proc_member(self, archive: tarfile.TarFile) -> Any:
        """Check each header. This is `tarfile`'s hook for subclasses."""
        if self.size < 0:
            raise tarfile.ReadError("an entry has a negative size")
        if self.size > EXTENDED_HEADER_BYTES_MAX and not self.isfile():
            raise tarfile.ReadError("a header is too large")
        return super()._proc_member(archive)  # type: ignore[misc]
