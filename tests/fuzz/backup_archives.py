"""A backup archive: its encrypted form, and the records within, which are encrypted here so that changes reach them."""

from __future__ import annotations

import io
from contextlib import suppress
from unittest.mock import patch

from daemon.backup.archiving.archive import RECORD, Reader
from daemon.backup.archiving.encryption import HEADER_BYTES, MEMORY_KIB, PASSES, ArchiveKey, Encryptor
from mesh.errors import FreecloudError

KEY = ArchiveKey(bytes(16), MEMORY_KIB, PASSES, bytes(32))
ENTRY = b'E{"section":"files","kind":"object","header":{"key":"a"}}'


def _records(*records: bytes) -> bytes:
    return b"".join(RECORD.pack(each[:1], len(each) - 1) + each[1:] for each in records)


WHOLE = _records(b"M{}", ENTRY, b"D" + b"a" * 200, b"D", b"Db", ENTRY, b"S{}")
EXAMPLES = (
    *(b"R" + each for each in (WHOLE, WHOLE[:-1], WHOLE + WHOLE, WHOLE[7:], b"M\xff\0\0\0")),
    *(b"R" + _records(b"M{}", each, b"S{}") for each in (b"E[]", b"E{}", b"E{")),
    *(b"X" + bytes((at, 2)) for at in (0, 17, 30, HEADER_BYTES, HEADER_BYTES + 2, HEADER_BYTES + 9, 255)),
)
WORDS = (b"D\0\0\0\0", b"E\0\0\0\2{}", b"S\0\0\0\1" + b"1", b"null", b"[", b"\xff")
PARSERS = {"daemon/backup/archiving/archive.py": "Writer", "daemon/backup/archiving/encryption.py": "Encryptor"}


def parse(raw: bytes) -> None:
    """After `X` come pairs of an offset and the bits to flip there. After any other byte come records."""
    is_altered, content = raw[:1] == b"X", bytearray()
    encryptor = Encryptor(content.extend, KEY)
    encryptor.write(WHOLE if is_altered else raw[1:])
    encryptor.finish()
    original = bytes(content)
    for at, bits in zip(raw[1::2], raw[2::2], strict=False) if is_altered else ():
        content[at : at + 1] = [content[at] ^ bits if at < len(content) else bits]
    # Argon2id is replaced by a double, because it is slow by design.
    with patch.object(ArchiveKey, "derive", lambda *_: KEY), suppress(FreecloudError):
        reader = Reader(io.BytesIO(content), str)
        for entry in reader.entries():
            assert (type(entry.section), type(entry.kind), type(entry.header)) == (str, str, dict)
            entry.body.read(1)
        assert isinstance(reader.manifest, dict) and isinstance(reader.summary, dict)
        assert content == original, "an altered archive was accepted"
