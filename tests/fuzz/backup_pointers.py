"""The file that names an incremental backup's snapshot."""

from __future__ import annotations

import io
import json
import re
from types import SimpleNamespace

from daemon.backup.archiving.repository import read_pointer, snapshot_of
from mesh.errors import DamagedError

POINTER = {"snapshot": "a1" * 32, "key": f"65536:3:{'0' * 32}:{'f' * 32}", "size_bytes": 9000, "added_bytes": 100}
CHANGES = ({}, {"key": ""}, {"size_bytes": 1.5}, {"size_bytes": -1}, {"snapshot": int("1" * 64)})
EXAMPLES = (*(json.dumps(POINTER | each).encode() for each in CHANGES), b"[" * 2000)
WORDS = (b"\xef\xbb\xbf", b"null", b"true", b"[", b"{}", b'"', b"-", b"9" * 400, b"\\n", b"\\ud800")
PARSERS = {
    "daemon/backup/archiving/repository.py": "derive_key stored_key check_key with_sizes Repository Snapshot _restic"
}


def parse(raw: bytes) -> None:
    location = SimpleNamespace(name="a.fcsnapshot", open=lambda: io.BytesIO(raw))
    try:
        pointer = read_pointer(location)
    except DamagedError:
        assert snapshot_of(location) == ""
        return
    assert re.fullmatch("[0-9a-f]{64}", pointer.snapshot) and snapshot_of(location) == pointer.snapshot
    assert all(0 <= size < 1 << 63 for size in (pointer.size_bytes, pointer.added_bytes))
