"""Makes the data files that were linked from plain folders the store's own."""

from __future__ import annotations

import os
import stat
from pathlib import Path

from mesh.loop.linux_calls import sync_file_system
from scheduler.volumes.store.data_files import SHARDS, inodes_in, path_of
from scheduler.volumes.store.failures import failure
from scheduler.volumes.store.log_file import LogFile


def take_over_files(folder: Path, log: LogFile) -> None:
    """Give the data files the owner of their folder and mode 0600. This spoils the plain folders."""
    try:
        owner = folder.stat()
        for shard in range(SHARDS):
            for inode in inodes_in(folder, shard):
                _take_over(Path(path_of(folder, inode)), owner)
        sync_file_system(folder)
    except OSError as error:
        raise failure(f"cannot take over the files in {folder}", error) from error
    log.save(log.state._replace(is_linked=False))


def _take_over(path: Path, owner: os.stat_result) -> None:
    found = path.lstat()
    if (found.st_uid, found.st_gid) != (owner.st_uid, owner.st_gid):
        os.chown(path, owner.st_uid, owner.st_gid, follow_symlinks=False)
    if stat.S_IMODE(found.st_mode) != 0o600:  # so a process that was ended has not worked in vain
        path.chmod(0o600)  # this also clears the mask of an access control list
