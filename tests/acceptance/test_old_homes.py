"""Every form in which a node has ever kept something still opens (rule T6): homes as earlier programs left them.

`tests.tools.homes` made them, and says what is in them. Much in a home is made anew when it cannot be read, and nobody
would notice: so each part is opened by itself first, and then a daemon of today starts on all of it.
"""

from __future__ import annotations

import base64
import hashlib
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from consensus import boot
from consensus.beginnings import LEDGER_GROUP
from consensus.disk import RealDisk
from consensus.ledger_state import LedgerState
from consensus.log_store import LogStore
from consensus.raft.messages import EntryKind
from consensus.snapshot_store import SnapshotStore
from daemon.home import Home, load_ports, place_of
from daemon.keys import KeyHolder
from daemon.membership import load_mesh_file
from daemon.sealed_secrets import SealedSecrets
from daemon.version import FEATURE_LEVEL
from mesh import key_file
from mesh.identity import load_identity
from query.store.entries import PART as SQL
from query.store.tables import open_store
from storage.chunk_store import ChunkStore
from storage.index_rules import PART as INDEX
from storage.index_tables import open_index
from storage.lmdb_index import LmdbIndex
from tests.e2e.cluster import Daemon, wait_until
from tests.e2e.sql import ask
from tests.tools import homes
from tests.tools.homes import FILES, FILES_LEVEL, HOMES, SQL_LEVEL, VERSIONS_LEVEL, level_of

GIVEN_UP = HOMES / "level-2-f0b0c3c682.tar.xz"
"""Its index of buckets is read no more (docs/decisions/versions.md); its chunks are, each in a file of its own."""

FIXTURES = sorted(set(HOMES.glob("level-*.tar.xz")) - {GIVEN_UP})
WITH_FILES = [GIVEN_UP, *(fixture for fixture in FIXTURES if level_of(fixture) >= FILES_LEVEL)]


def short(fixture: Path) -> str:
    return fixture.name.removesuffix(".tar.xz")


@pytest.fixture
def home(fixture: Path) -> Iterator[Home]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    folder.chmod(0o711)
    homes.give_key(folder / "n1")
    subprocess.run(["tar", "x", "--no-same-owner", "-f", fixture, "-C", folder / "n1"], check=True)
    yield Home(folder / "n1")
    shutil.rmtree(folder, ignore_errors=True)


def test_there_is_a_home_of_todays_feature_level() -> None:
    assert FEATURE_LEVEL in map(level_of, FIXTURES), "commit, and run `python -m tests.tools.homes HEAD`"


@pytest.mark.parametrize("fixture", FIXTURES, ids=short)
def test_the_log_the_snapshot_and_the_parts_say_what_was_agreed_on(home: Home, fixture: Path) -> None:
    me = load_identity(home.identity)
    with closing(LogStore.open(RealDisk(home.log), me.derive_key("log"), random_bytes=os.urandom)) as log:
        recovered, store_id = log.recovered(LEDGER_GROUP), log.store_id
    index = open_index(home.parts / INDEX, me.derive_key(f"part:{INDEX}:{store_id.hex()}"), has_others=False)
    tables = open_store(home.parts / SQL, me.derive_key(f"part:{SQL}:{store_id.hex()}"), has_others=False)
    assert (index.applied > 0, tables.applied > 0) == (level_of(fixture) >= FILES_LEVEL, level_of(fixture) >= SQL_LEVEL)
    snapshots = SnapshotStore(RealDisk(home.snapshots), me.derive_key("snapshots"), random_bytes=os.urandom)
    snapshot = snapshots.newest(LEDGER_GROUP, covering=recovered.base)
    assert snapshot is not None
    state = LedgerState(parts=[index, tables])
    state.restore(snapshot[1])
    assert recovered.entries
    for entry in recovered.entries:
        if entry.index > state.applied and entry.kind is EntryKind.NORMAL:
            state.apply(entry.index, entry.term, entry.payload)
    ledger: Any = SimpleNamespace(state=state)
    secrets = SealedSecrets(ledger, KeyHolder(me))
    assert {name: secrets.plain(name).decode() for name in homes.SECRETS} == homes.SECRETS
    assert list(state.apps) == ["whereami"]
    assert boot.next_start(RealDisk(home.root), store_id, os.urandom).follows == (state.members[me.node_id].boot,)
    known = load_mesh_file(home)
    assert known is not None and state.mesh is not None
    assert (known.mesh_id, known.name) == (state.mesh.mesh_id, "n1")
    assert "mesh" in load_ports(home)
    index.rest()
    tables.rest()


@pytest.mark.parametrize("fixture", WITH_FILES, ids=short)
def test_the_index_of_chunks_is_used_as_it_is_and_says_what_a_scan_finds(home: Home, fixture: Path) -> None:
    """A guest's home has this and its mesh file, and nothing else."""
    with closing(LmdbIndex(home.chunks / "index")) as index:
        assert index.is_current
    found = []
    for _ in ("as it was left", "without an index"):
        with closing(ChunkStore.open(home.chunks, reserve_bytes=0)) as store:
            found.append({name: store.get(name) for name in store.names()})
        shutil.rmtree(home.chunks / "index")
    assert found[0] == found[1]
    assert len(found[0]) >= 3


@pytest.mark.parametrize("fixture", FIXTURES, ids=short)
def test_a_daemon_starts_on_it_and_has_everything(home: Home, fixture: Path, tmp_path: Path) -> None:
    level, disk = level_of(fixture), RealDisk(home.root)
    counter, _, follows = boot._load(disk)
    boot._save(disk, counter, place_of(home), follows)  # as if it had always lain here: a copy would not vote
    node = Daemon("n1", home.root)
    try:
        done = node.up()
        assert done.status == 0, done.err
        expected = FILES if level >= FILES_LEVEL else {}
        for name, content in expected.items():
            done = node.run("storage", "download", name, "--to", str(tmp_path))
            assert done.status == 0, done.err
            assert (tmp_path / name).read_bytes() == content
        if level >= VERSIONS_LEVEL:
            assert node.run("storage", "cat", "letter.txt", "--version", "null").out == "dear"
        if level >= SQL_LEVEL:
            assert ask(node, "SELECT * FROM shown ORDER BY id", "--csv") == homes.ROWS
            assert ask(node, "SELECT id FROM kept WHERE name = 'Ada'", "--csv") == "id\n1\n"
            assert ask(node, "SELECT nextval('kept_id_seq') > 2 AS later", "--csv") == "later\nt\n"
        wait_until("its app runs from the bundle that was kept", lambda: node.get("whereami")[0] == 200)
        assert not list(home.lost_and_found.iterdir())
    finally:
        node.destroy()


def test_the_key_file_is_written_as_it_always_was() -> None:
    """No fixture holds one. The programs that made the homes have read this very text, and nothing else is read."""
    digest = hashlib.sha256(homes.key_text().encode()).hexdigest()
    assert digest == "428847ccf973cba9dd08fe3be3dd7098b677de9acc542bdda15a1a5779ae9676"


def test_what_was_put_under_a_passphrase_opens() -> None:
    """The bytes are those within `key_file.seal("a sentence, and no key", b"heron")`."""
    body = base64.b64encode((HOMES / "under-a-passphrase-1").read_bytes()).decode()
    text = f"{key_file.BEGIN}\n{body}\n{key_file.END}\n"
    assert key_file.unseal(text, b"heron", HOMES) == "a sentence, and no key"
