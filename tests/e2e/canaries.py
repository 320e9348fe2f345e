"""Words that may be found nowhere, looked for as they are and as programs write them: on a disk, and in a process."""

from __future__ import annotations

import re
import zlib
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

import zstandard

from tests.e2e.secret_search import base64_forms

UNPACKED_BYTES_MAX = 1 << 20
"""Of one packed piece: what is packed in a process is small, or begins with what is looked for."""

PACKED = re.compile(rb"\x28\xb5\x2f\xfd|\x1f\x8b\x08|\x78[\x01\x5e\x9c\xda]")
"""How zstd, gzip and zlib begin."""


def forms(word: str) -> list[bytes]:
    """The word raw, as UTF-16, in hexadecimal, and what of its base64 is the same wherever it stands in a text."""
    raw = word.encode()
    return [raw, word.encode("utf-16-le"), word.encode("utf-16-be"), raw.hex().encode(), *base64_forms(raw)]


def found_in(content: bytes, words: Mapping[str, str]) -> set[str]:
    """Which of these words, by what they stand for, are in there, packed or not."""
    pieces = [content, *_unpacked(content)]
    return {what for what, word in words.items() if any(form in piece for form in forms(word) for piece in pieces)}


def _unpacked(content: bytes) -> Iterator[bytes]:
    for found in PACKED.finditer(content):
        start = found.start()
        if found[0][0] == 0x28:
            with suppress(zstandard.ZstdError):
                unpacker = zstandard.ZstdDecompressor().decompressobj()
                yield unpacker.decompress(content[start : start + UNPACKED_BYTES_MAX])
        else:
            with suppress(zlib.error):
                yield zlib.decompressobj(47).decompress(content[start : start + 65536], UNPACKED_BYTES_MAX)


def found_on_disk(home: Path, words: Mapping[str, str]) -> set[str]:
    """In the files of a home, and in their names."""
    found = set()
    for path in home.rglob("*"):
        found |= found_in(str(path.relative_to(home)).encode(), words)
        if path.is_file():
            found |= found_in(path.read_bytes(), words)
    return found


def found_in_memory(pid: int, words: Mapping[str, str]) -> set[str]:
    """In all that a process may write to."""
    found = set()
    with Path(f"/proc/{pid}/mem").open("rb", buffering=0) as memory:
        for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
            span, rights = line.split()[:2]
            if rights.startswith("rw"):
                start, end = (int(each, 16) for each in span.split("-"))
                with suppress(OSError):  # it has been given back meanwhile
                    memory.seek(start)
                    found |= found_in(memory.read(end - start), words)
    return found
