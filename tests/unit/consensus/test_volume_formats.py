"""Volume records with a container's owners, as feature level 27 stores them. No fixture home has one."""

import pytest

from consensus.ledger.features.volume_records import (
    VOLUMES,
    AppVolumes,
    Ownership,
    Reason,
    RecordSnapshot,
    SnapshotPart,
    Volume,
    VolumeSnapshot,
    VolumesSnapshot,
)
from mesh.names import NodeId

PARTS = (SnapshotPart("cache", "aa", 1), SnapshotPart("data", "bb", 2, Ownership(999, 33, 0o2750, is_foreign=True)))
ENTRY = RecordSnapshot("php", "repo", 3, Reason.MANUAL, PARTS, age_ms=4)
VOLUME, SNAPSHOT = Volume("data", "folder", 5, 6, 7), VolumeSnapshot(5, Reason.MANUAL, 6, PARTS)
STATE = VolumesSnapshot((AppVolumes("php", NodeId("a" * 26), "repo", 3, (VOLUME,), (SNAPSHOT,), 6),))

# Never regenerate these: homes hold such bytes.
STORED_ENTRY = bytes.fromhex(
    "93b0766f6c756d65732e736e617073686f740299a3706870a47265706f03a66d616e75616c9294a56361636865a2616101c094a4"
    "64617461a262620294cd03e721cd05e8c304a0a6736176696e67a0"
)
STORED_STATE = bytes.fromhex(
    "93ad766f6c756d65732e737461746502949199a3706870ba6161616161616161616161616161616161616161616161616161a472"
    "65706f039196a464617461a6666f6c646572050607c2919405a66d616e75616c069294a56361636865a2616101c094a464617461"
    "a262620294cd03e721cd05e8c306c0a0909090"
)


@pytest.mark.parametrize(
    ("name", "stored", "record"),
    [(b"volumes.snapshot", STORED_ENTRY, ENTRY), (b"volumes.state", STORED_STATE, STATE)],
    ids=["snapshot", "state"],
)
def test_version_2_is_read_with_its_owners(name, stored, record):
    assert name + bytes([2]) in stored
    assert VOLUMES.decode(stored) == record
