"""Opens a user's tar file in the same way on every version of Python."""

from __future__ import annotations

import tarfile


class PortableTarFile(tarfile.TarFile):
    """Detects gzip, bzip2 and xz. Python 3.14 would also detect zstd, which nodes refuse after the upload."""

    OPEN_METH = {name: tarfile.TarFile.OPEN_METH[name] for name in ("tar", "gz", "bz2", "xz")}  # noqa: RUF012
