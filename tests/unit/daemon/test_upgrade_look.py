"""The look at another node's replica during an upgrade, and the manifests that such a mesh stores."""

import json
import os
import shutil
import subprocess
import sys
import time
from dataclasses import replace
from pathlib import Path

import pytest

from daemon.apps.volumes.upgrade_look import LISTER, ListedFile, data_among
from mesh.errors import UpgradeNeeded
from mesh.levels import GATE, MINIMUM_LEVEL
from scheduler.agent import file_kinds
from scheduler.manifest.manifest import Manifest, VolumeSpec, decode_manifest, encode_manifest
from tests.unit.apps.source.test_pack import write


def write_later(folder: Path, files: dict[str, str]) -> None:
    write(folder, files)
    for path in files:
        os.utime(folder / path, (time.time() + 60,) * 2)


def test_only_the_data_among_the_newer_files_is_found(tmp_path: Path) -> None:
    source, work = tmp_path / "source", tmp_path / "work"
    write(source, {"app.py": "code", "countries.csv": "shipped", "scores.json": "[1]"})
    write(tmp_path / "build", {"lib/table.bin": "built"})
    shutil.copytree(source, work)
    shutil.copytree(tmp_path / "build", work, dirs_exist_ok=True)
    write_later(work, {"countries.csv": "shipped", "scores.json": "[2]", "app.db": "rows", "pictures/a\nb.png": "cat"})
    write_later(work, {"logs/app.log": "line", ".cache/page": "page", "media/dog.png": "dog", "kept.db-wal": "rows"})
    program = Path(file_kinds.__file__).read_text() + LISTER
    command = [sys.executable, "-I", "-S", "-c", program, "media", "kept.db"]
    lines = subprocess.run(command, cwd=work, capture_output=True, text=True, check=True).stdout.splitlines()
    listed = [ListedFile(*json.loads(line)) for line in lines]
    assert data_among(listed, source) == ("app.db", "pictures/a\nb.png", "scores.json")


def test_a_mesh_at_the_previous_level_takes_empty_volumes_and_no_writes_volume(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(GATE, "_read_level", lambda: MINIMUM_LEVEL)
    plain = Manifest("web", "python app.py")
    assert decode_manifest(encode_manifest(replace(plain, discards_files=True))) == plain
    with pytest.raises(UpgradeNeeded):
        encode_manifest(replace(plain, volumes=(VolumeSpec("files", ".", is_merged=True),)))
