"""The checksum of a multipart upload, which is derived from the verified checksums of its parts.

A COMPOSITE checksum is the checksum of the parts' checksums. A FULL_OBJECT checksum is that of the object's bytes,
which only CRCs can give without reading the bytes again.
"""

from __future__ import annotations

import base64
from collections.abc import Mapping, Sequence

from storage.index.index_entries import Fields
from storage.index.index_uploads import OpenUpload, Part
from storage.s3.checksums import ALGORITHMS, CHECKSUM_PREFIX, encode_digest, is_checksum_header, new_digest
from storage.s3.errors import S3Error

COMPOSITE, FULL_OBJECT = "COMPOSITE", "FULL_OBJECT"

_CRC_MODELS = {"crc32": "CRC32", "crc32c": "CRC32-ISCSI", "crc64nvme": "CRC64-NVME"}

ELEMENTS = {f"Checksum{name.upper()}": CHECKSUM_PREFIX + name for name in ALGORITHMS}
"""The header of each checksum, by the name of its XML element."""


def _invalid(message: str) -> S3Error:
    return S3Error(400, "InvalidRequest", message)


def elements_of(checksums: Fields) -> list[tuple[str, str]]:
    return [(f"Checksum{name.removeprefix(CHECKSUM_PREFIX).upper()}", value) for name, value in checksums]


def chosen_checksum(headers: Mapping[str, str]) -> tuple[str, str]:
    """Return the algorithm, in lower case, and the type that CreateMultipartUpload asks for; or two empty strings."""
    algorithm = headers.get("x-amz-checksum-algorithm", "").lower()
    kind = headers.get("x-amz-checksum-type", "").upper()
    if not algorithm:
        if kind:
            raise _invalid("x-amz-checksum-type needs x-amz-checksum-algorithm.")
        return "", ""
    new_digest(CHECKSUM_PREFIX + algorithm)  # refuses an unknown algorithm
    return algorithm, _checked_type(algorithm, kind or (FULL_OBJECT if algorithm == "crc64nvme" else COMPOSITE))


def _checked_type(algorithm: str, kind: str) -> str:
    if kind not in (COMPOSITE, FULL_OBJECT):
        raise _invalid(f"x-amz-checksum-type must be {COMPOSITE} or {FULL_OBJECT}.")
    if kind == FULL_OBJECT and algorithm not in _CRC_MODELS:
        raise _invalid(f"A {FULL_OBJECT} checksum of a multipart upload must be CRC32, CRC32C or CRC64NVME.")
    return kind


def verify_object(headers: Mapping[str, str], upload: OpenUpload, parts: Sequence[Part]) -> list[tuple[str, str]]:
    """Check the checksum that CompleteMultipartUpload declares, and return the response's elements for it."""
    declared = [(name, value) for name, value in headers.items() if is_checksum_header(name)]
    if len(declared) > 1:
        raise _invalid("Send only one x-amz-checksum-* header.")
    algorithm, kind = upload.start.checksum_algorithm, upload.start.checksum_type
    asked_kind = headers.get("x-amz-checksum-type", "").upper()
    if kind and asked_kind not in ("", kind):
        raise _invalid(f"The upload was started with the checksum type {kind}.")
    if declared and declared[0][0] != CHECKSUM_PREFIX + algorithm:
        name, value = declared[0]
        new_digest(name)  # refuses an unknown algorithm
        algorithm = name.removeprefix(CHECKSUM_PREFIX)
        is_composite = "-" in value or algorithm not in _CRC_MODELS
        kind = _checked_type(algorithm, asked_kind or (COMPOSITE if is_composite else FULL_OBJECT))
    if not algorithm:
        return []
    found = _combined(algorithm, kind, parts)
    if declared and declared[0][1] not in (found, found.partition("-")[0]):
        raise S3Error(400, "BadDigest", f"The object does not match {declared[0][0]}.")
    return [(f"Checksum{algorithm.upper()}", found), ("ChecksumType", kind)]


def _combined(algorithm: str, kind: str, parts: Sequence[Part]) -> str:
    name, values = CHECKSUM_PREFIX + algorithm, list[bytes]()
    for part in parts:
        if (value := dict(part.stored.fields).get(name)) is None:
            raise _invalid(f"Part {part.number} was uploaded without {name}, so the object's cannot be verified.")
        values.append(base64.b64decode(value))
    if kind == COMPOSITE:
        digest = new_digest(name)
        digest.update(b"".join(values))
        return f"{encode_digest(digest)}-{len(parts)}"

    import anycrc  # type: ignore[import-untyped]

    model, crc = anycrc.Model(_CRC_MODELS[algorithm]), int.from_bytes(values[0])
    for part, following in zip(parts[1:], values[1:], strict=True):
        if size_bytes := part.stored.content.size_bytes:
            crc = model.combine(crc, int.from_bytes(following), size_bytes)
    return base64.b64encode(crc.to_bytes(len(values[0]))).decode()
