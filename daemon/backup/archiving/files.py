"""The `files` section of a backup: buckets with their settings, and all versions of their objects, but no old copies.

    bucket          name, quota_bytes, versioning, expiry, min_copies, keeps_old_copies; repeated if it changed
    object          bucket, key, number, modified_ms, size_bytes, etag, content_type, headers
    delete-marker   bucket, key, number, modified_ms

An object's body is its content followed by the 16 bytes of its MD5. A shorter body means that the version was replaced
or deleted while it was being saved. A restore ignores such an entry; the replacement, if any, has its own.

`number` orders the versions of a key and determines the version id. The mesh imports versions in any order and each one
only once, so a restore can run in parallel and be repeated.
"""

from __future__ import annotations

from daemon.backup.archiving.files_restoring import check_target, restore
from daemon.backup.archiving.files_saving import save

__all__ = ["check_target", "restore", "save"]
