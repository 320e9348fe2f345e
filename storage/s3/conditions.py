"""Adapts the conditional headers of S3 clients to `storage.objects.conditions`, which follows HTTP strictly."""

from __future__ import annotations

from collections.abc import Mapping

from storage.index.index_entries import StoredObject
from storage.objects.conditions import check_expected, is_not_modified
from storage.s3.errors import S3Error

_TAG_LISTS = ("if-match", "if-none-match")
_COPY_PREFIX = "x-amz-copy-source-"


def with_quoted_tags(headers: Mapping[str, str]) -> Mapping[str, str]:
    """Put ETags into quotes, which S3 lets clients omit."""
    bare = [name for name in _TAG_LISTS if headers.get(name, "*") not in ("*", "") and '"' not in headers[name]]
    if not bare:
        return headers
    return {**headers, **{name: ",".join(f'"{tag.strip()}"' for tag in headers[name].split(",")) for name in bare}}


def check_copy_conditions(headers: Mapping[str, str], source: StoredObject) -> None:
    """Raise an error with the status 412 unless the source meets the x-amz-copy-source-if-* headers."""
    conditions = with_quoted_tags(
        {name.removeprefix(_COPY_PREFIX): value for name, value in headers.items() if name.startswith(_COPY_PREFIX)}
    )
    check_expected(conditions, source)
    if is_not_modified(conditions, source):
        raise S3Error(412, "PreconditionFailed", "The source of the copy has not changed.")
