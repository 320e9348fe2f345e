"""Sources of apps for the fuzzer. A tar is packed here, so that changes reach what lies behind gzip's checksum."""

from __future__ import annotations

import gzip
import io
import random
import tarfile
import tempfile
import zipfile
from contextlib import suppress

from mesh.errors import FreecloudError
from scheduler.bundles.archive import Limits, digests, inspect, skim

LIMITS = Limits(entries_max=6, bytes_max=4096)
NAMES = ("a", "b/c", "b", "../x", "/x", "./d", ".", "a\\b", "x" * 300, "d/" * 40 + "e", "é")
KINDS = (tarfile.REGTYPE, tarfile.REGTYPE, tarfile.DIRTYPE, tarfile.SYMTYPE, tarfile.XHDTYPE, tarfile.GNUTYPE_SPARSE)
RECORDS = {"./d": {"size": "-1"}, "a": {"GNU.sparse.major": "1"}, ".": {str(key): "" for key in range(101)}}
WORDS = (b" path=", b" size=", b"PK\x05\x06", b"PK\x06\x07", b"PK\x01\x02", b"../", b"ustar", b"\x1f\x8b")


def sources(raw: bytes) -> None:
    with tempfile.TemporaryFile() as file, suppress(FreecloudError):
        file.write(gzip.compress(raw[1:], 1) if raw[:1] == b"T" else raw)
        file.seek(0)
        inspect(file, LIMITS)
        for bytes_of in (lambda path, size_bytes: 0, lambda path, size_bytes: 2):
            file.seek(0)
            skim(file, bytes_of, LIMITS)
        for is_chosen in (lambda path: False, lambda path: True):
            file.seek(0)
            digests(file, is_chosen, LIMITS)


def made_up(_: bytes, rng: random.Random) -> bytes:
    """Well formed, of entries that may not all be: a changed byte mostly ends at a header's checksum."""
    entries = [(rng.choice(NAMES), rng.choice(KINDS), rng.choice((0, 3, 3000))) for _ in range(rng.randint(1, 8))]
    return (as_tar if rng.random() < 0.5 else as_zip)(entries)


def as_tar(entries: list[tuple[str, bytes, int]]) -> bytes:
    blocks = [b"T"]
    for name, kind, size in entries:
        entry = tarfile.TarInfo(name)
        entry.type, entry.size = kind, size
        entry.pax_headers = RECORDS.get(name, {})
        form = tarfile.GNU_FORMAT if size == 3000 else tarfile.PAX_FORMAT
        blocks += [entry.tobuf(form), bytes(-(-size // 512) * 512)]
    return b"".join(blocks) + bytes(1024)


def as_zip(entries: list[tuple[str, bytes, int]]) -> bytes:
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as whole:
        for name, (kind, size) in {name: (kind, size) for name, kind, size in entries}.items():
            entry = zipfile.ZipInfo(name + "/" * (kind == tarfile.DIRTYPE))
            entry.external_attr = (0o120777 if kind == tarfile.SYMTYPE else 0) << 16
            whole.writestr(entry, bytes(size), zipfile.ZIP_DEFLATED)
    return packed.getvalue()


EXAMPLES = tuple(pack([("b", tarfile.DIRTYPE, 0), ("b/c", tarfile.REGTYPE, 3)]) for pack in (as_tar, as_zip))
