"""A damaged memory is moved aside only where others can teach it, under its own key, and not without end."""

from __future__ import annotations

import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from consensus.ledger.records import BootMark
from daemon.cluster.founding import founding_entry
from daemon.cluster.membership import MeshFile, load_mesh_file, save_mesh_file
from daemon.cluster.quarantine import KEPT_MAX, quarantine, quarantined_states
from daemon.config.config import Config
from daemon.config.home import Home
from mesh.errors import DamagedError
from mesh.names import MeshId
from mesh.security.identity import KEY_FILE, create_identity

MESH = MeshId("m" * 26)
ROT = DamagedError("the log is damaged", code="damaged.log")
SEGMENT = b"r" * 1000


@pytest.fixture
def home(tmp_path: Path) -> Home:
    """The first of two, with a log."""
    homes, members = [Home(tmp_path / name) for name in ("n1", "n2")], []
    for one in homes:
        one.prepare()
        config, identity = Config(home=one.root, name=one.root.name), create_identity(one.identity)
        members.append(founding_entry(MESH, config, identity, BootMark(b"", 1, b""), "127.0.0.1:1", 0).founder)
    save_mesh_file(homes[0].mesh, MeshFile(MESH, 1, False, "n1", tuple(members), ()))
    (homes[0].log / "1.log").write_bytes(SEGMENT)
    return homes[0]


def refusal(home: Home) -> DamagedError:
    before = sorted(home.root.rglob("*"))
    with pytest.raises(DamagedError) as caught:
        quarantine(home, b"", ROT, "last")
    assert sorted(home.root.rglob("*")) == before, "a refused start changes nothing"
    return caught.value


def test_it_is_kept_whole_and_the_story_says_where(home: Home) -> None:
    story = quarantine(home, b"", ROT, "1")
    (aside,) = quarantined_states(home)
    assert story.startswith(ROT.what) and str(aside) in story
    assert (aside / "log" / "1.log").read_bytes() == SEGMENT
    assert not list(home.log.iterdir())


def test_a_member_that_is_not_trusted_can_teach_nothing(home: Home) -> None:
    known = load_mesh_file(home)
    assert known is not None
    me, other = known.members
    save_mesh_file(home.mesh, replace(known, members=(me, replace(other, trusted=False))))
    assert "from a backup" in refusal(home).hint


def test_nothing_is_moved_under_the_key_of_another_member(home: Home) -> None:
    shutil.copy(Home(home.root.with_name("n2")).identity / KEY_FILE, home.identity)
    assert refusal(home).stable_code == "damaged.key"


def test_so_many_are_kept_and_then_its_owner_is_asked(home: Home) -> None:
    for number in range(KEPT_MAX):
        quarantine(home, b"", ROT, str(number))
    assert "check the disk" in refusal(home).hint
    shutil.rmtree(quarantined_states(home)[0])
    quarantine(home, b"", ROT, "cleared")


def test_lost_and_found_never_holds_more_than_it_leaves_free(home: Home, monkeypatch: pytest.MonkeyPatch) -> None:
    usage = shutil.disk_usage(home.root)._replace(free=2 * len(SEGMENT))
    monkeypatch.setattr(shutil, "disk_usage", lambda path: usage)
    quarantine(home, b"", ROT, "1")
    (home.log / "1.log").write_bytes(SEGMENT)
    assert "not enough space" in refusal(home).hint
