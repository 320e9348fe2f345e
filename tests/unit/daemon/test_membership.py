"""The file that says where a home belongs: whole, or told as damaged."""

from __future__ import annotations

from pathlib import Path

import pytest

from daemon.cluster.membership import MeshFile, has_trusted_peers, load_mesh_file, save_mesh_file
from daemon.config.home import Home
from mesh.errors import DamagedError
from mesh.names import MeshId

CONTENT = MeshFile(MeshId("m" * 26), 1, False, "n1", (), ())


def test_a_mesh_file_with_any_one_bit_altered_is_damaged_and_never_believed(tmp_path: Path) -> None:
    home = Home(tmp_path)
    assert load_mesh_file(home) is None
    save_mesh_file(home.mesh, CONTENT)
    assert load_mesh_file(home) == CONTENT
    whole = home.mesh.read_bytes()
    for place in range(len(whole) * 8):
        altered = bytearray(whole)
        altered[place // 8] ^= 1 << place % 8
        home.mesh.write_bytes(altered)
        with pytest.raises(DamagedError, match="join again with a new token"):
            load_mesh_file(home)
    for length in range(len(whole)):
        home.mesh.write_bytes(whole[:length])
        with pytest.raises(DamagedError):
            load_mesh_file(home)


def test_no_file_an_empty_one_and_a_damaged_one_know_no_others(tmp_path: Path) -> None:
    home = Home(tmp_path)
    assert not has_trusted_peers(home)
    save_mesh_file(home.mesh, CONTENT)
    assert not has_trusted_peers(home)
    home.mesh.write_bytes(b"")
    assert not has_trusted_peers(home)
