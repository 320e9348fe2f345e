"""Object versioning: enabling it, and listing, restoring and permanently deleting versions."""

from __future__ import annotations

from consensus.proposals.refusal_texts import error_of
from mesh.errors import UsageError
from storage.index.index_entries import (
    Change,
    DeleteVersion,
    RestoreVersion,
    SetVersioning,
    StoredObject,
    Version,
    Versioning,
    VersionRecord,
)
from storage.index.index_rules import is_old_copy, no_version, number_of, old_copy_number, was_removed
from storage.index.index_tables import KEYS_MAX
from storage.objects.service import Files

NUMBER_DIGITS = 19
"""A number with this many digits may not fit in a column."""
SEE = "see `freecloud storage versions`"


class Versions:
    """The operations on object versions. They raise MissingError for an unknown bucket, object or version.

    They take the ids of old copies too, which S3 and share links must refuse first.
    """

    def __init__(self, files: Files) -> None:
        self._files = files

    async def set_versioning(self, bucket_name: str, *, on: bool, deadline: float) -> None:
        """Turn versioning on or off for a bucket. Existing old versions stay."""
        await self._change(bucket_name, SetVersioning(bucket_name, Versioning.ON if on else Versioning.OFF), deadline)

    def page(
        self, bucket_name: str, *, prefix: str, after: str, limit: int, with_old_copies: bool = False
    ) -> tuple[list[Version], str]:
        """Return one page of a bucket's versions (see `IndexTables.versions`), and the cursor of the next.

        Raises:
            UsageError: `after` is not a valid cursor.
        """
        number, slash, key = after.partition("/")
        is_number = number.isascii() and number.removeprefix("-").isdigit() and len(number) < NUMBER_DIGITS
        if after and not (slash and is_number and (int(number) >= 0 or is_old_copy(int(number)))):
            raise UsageError("invalid pagination cursor", why=f"{after[:100]!r} was not returned by a previous page")
        limit = min(limit, KEYS_MAX)
        with self._files.index(bucket_name) as index:
            bucket = index.bucket(bucket_name, or_removed=with_old_copies) or index.known_bucket(bucket_name)
            listing = index.kept_versions if with_old_copies else index.versions
            found = listing(bucket, prefix=prefix, after=(key, int(number or 0)), limit=limit)
        last = found[-1] if len(found) == limit else None
        return found, "" if last is None else f"{last.number}/{last.record.key}"

    def find(self, bucket_name: str, key: str, name: str) -> StoredObject:
        """Return the object's version with this id.

        Raises:
            UsageError: The version is a delete marker.
        """
        record, _ = self._find(bucket_name, key, name)
        if not isinstance(record, StoredObject):
            raise error_of(was_removed(key))
        return record

    async def restore(self, bucket_name: str, key: str, name: str, *, deadline: float) -> None:
        """Make an old version current without copying data. The current one is kept, as a version or an old copy.

        Raises:
            UsageError: The version is a delete marker.
            ExhaustedError: The object would exceed the bucket's quota.
        """
        _, number = self._find(bucket_name, key, name)
        await self._change(bucket_name, RestoreVersion(bucket_name, key, number), deadline)

    async def remove(self, bucket_name: str, key: str, name: str, *, deadline: float) -> None:
        """Delete a version permanently. If it was the newest, the previous one becomes current."""
        _, number = self._find(bucket_name, key, name)
        await self._change(bucket_name, DeleteVersion(bucket_name, key, number), deadline)

    def _find(self, bucket_name: str, key: str, name: str) -> tuple[VersionRecord, int]:
        bucket = self._files.bucket(bucket_name)
        try:
            number = old_copy_number(name) or number_of(name)
        except ValueError as error:
            raise UsageError(f"invalid version id {name[:100]!r}", hint=SEE) from error
        with self._files.index(bucket_name) as index:
            found = index.find_kept(bucket, key, number)
        if found is None:
            raise error_of(no_version(key, bucket_name))
        return found

    async def _change(self, bucket_name: str, change: Change, deadline: float) -> None:
        await self._files.change(bucket_name, change, deadline)
