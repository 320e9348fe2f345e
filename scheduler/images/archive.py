"""Lists the images in the output of `docker save`, or in an OCI archive, as names that skopeo accepts."""

from __future__ import annotations

import json
import posixpath
import re
import tarfile
from typing import IO, Any, cast

from mesh.dataclass import dataclass
from mesh.errors import ExhaustedError, UsageError
from mesh.tar_files import BoundedHeader
from scheduler.images.manifest import MANIFEST_BYTES_MAX

IMAGES_MAX = 16
ENTRIES_MAX = 10_000
TAGS_MAX, TAG_CHARS_MAX = 16, 400

INVALID = "image.archive"
OCI_NAME = "org.opencontainers.image.ref.name"


@dataclass(frozen=True, slots=True)
class ArchivedImage:
    transport: str  # docker-archive or oci-archive
    selector: str  # follows the archive's path
    tags: tuple[str, ...]
    is_index: bool = False  # it may have images for several platforms


def list_images(file: IO[bytes]) -> list[ArchivedImage]:
    """Read the table of contents of an uncompressed archive. Docker 25 and later write both kinds into one archive.

    Raises:
        UsageError: It is no archive of images.
        ExhaustedError: It has too many.
    """
    try:
        tables = _read_tables(file)
        if "manifest.json" in tables:
            found = [
                ArchivedImage("docker-archive", f":@{number}", _tags(entry.get("RepoTags") or []))
                for number, entry in enumerate(tables["manifest.json"])
            ]
        elif "index.json" in tables:
            entries = tables["index.json"]["manifests"]
            found = [_oci_image(entry, is_alone=len(entries) == 1) for entry in entries]
        else:
            raise invalid("it has neither manifest.json nor index.json; `docker export` writes no image")
    except (tarfile.TarError, OverflowError, IndexError) as error:
        raise invalid(f"it is not a complete tar archive ({str(error)[:100]})") from error
    except (ValueError, TypeError, KeyError, AttributeError, RecursionError) as error:
        raise invalid("its list of images is malformed") from error
    if not found:
        raise invalid("it contains no image")
    if len(found) > IMAGES_MAX:
        why = f"the limit is {IMAGES_MAX}"
        raise ExhaustedError(f"the archive contains {len(found)} images", why=why, code="limit.image")
    return found


def invalid(why: str) -> UsageError:
    hint = "create it with `docker save IMAGE`; it may be compressed with gzip"
    return UsageError("cannot read the image archive", why=why, hint=hint, code=INVALID)


class _SmallReads:
    """Refuses large reads and impossible offsets, which both come from the sizes in an archive's headers."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self.tell = file.tell

    def seek(self, offset: int) -> int:
        try:
            return self._file.seek(offset)
        except OSError as error:
            raise tarfile.ReadError("an entry has an impossible size") from error

    def read(self, size: int) -> bytes:
        if not 0 <= size <= MANIFEST_BYTES_MAX:
            raise tarfile.ReadError("a header or the list of images is too large")
        return self._file.read(size)


def _read_tables(file: IO[bytes]) -> dict[str, Any]:
    tables: dict[str, Any] = {}
    with tarfile.open(fileobj=cast(IO[bytes], _SmallReads(file)), mode="r:", tarinfo=BoundedHeader) as archive:
        for _ in range(ENTRIES_MAX):
            if (member := archive.next()) is None:
                return tables
            if member.size < 0:  # `tarfile` would go back, and read the same entries again
                raise tarfile.ReadError("an entry has a negative size")
            archive.members.clear()  # type: ignore[attr-defined]
            name = posixpath.normpath(member.name)
            if name in ("manifest.json", "index.json") and member.isreg():
                file.seek(member.offset_data)
                tables[name] = json.loads(_SmallReads(file).read(member.size))
    raise invalid(f"it has more than {ENTRIES_MAX} files")


def _oci_image(entry: dict[str, Any], *, is_alone: bool) -> ArchivedImage:
    name = (entry.get("annotations") or {}).get(OCI_NAME, "")
    if not is_alone and not re.fullmatch(r"[A-Za-z0-9][\w.:@+/-]{0,300}", name, re.ASCII):
        raise invalid("it has several images, and one of them has no name")
    is_index = re.search(r"\.(index|list)\.", entry.get("mediaType", "")) is not None
    return ArchivedImage("oci-archive", "" if is_alone else f":{name}", _tags([name] if name else []), is_index)


def _tags(listed: list[Any]) -> tuple[str, ...]:
    return tuple(tag[:TAG_CHARS_MAX] for tag in listed[:TAGS_MAX] if isinstance(tag, str) and tag.isprintable())
