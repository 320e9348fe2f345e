"""`freecloud storage mv` on a real mesh."""

import os

from tests.e2e.cluster import Daemon


def storage(node: Daemon, *words: str, status: int = 0):
    done = node.run("storage", *words)
    assert done.status == status, done.err
    return done


def keys(node: Daemon) -> list[str]:
    return [each["key"] for each in node.client.get("/v1/buckets/files")["objects"]]


def test_files_and_folders_are_renamed_and_moved_and_failures_are_named(mesh, tmp_path):
    first, second, _ = mesh.nodes
    large = os.urandom(10 << 20)
    (tmp_path / "trip/empty").mkdir(parents=True)
    (tmp_path / "trip/large ü.bin").write_bytes(large)
    (tmp_path / "trip/run.sh").write_text("true")
    (tmp_path / "trip/run.sh").chmod(0o750)
    (tmp_path / "tripod").write_text("not in the folder")
    storage(first, "upload", str(tmp_path / "trip"), str(tmp_path / "tripod"))

    assert "moved trip/run.sh to 2026/run.sh" in storage(second, "mv", "trip", "2026").out
    storage(first, "mv", "2026/", "tripod", "old/")
    assert keys(second) == ["old/2026/empty/", "old/2026/large ü.bin", "old/2026/run.sh", "old/tripod"]
    storage(first, "download", "old/2026", "--to", str(tmp_path / "back"))
    assert next((tmp_path / "back").rglob("large ü.bin")).read_bytes() == large
    assert next((tmp_path / "back").rglob("run.sh")).stat().st_mode & 0o777 == 0o750

    wanted = {"key": "old/2026/large ü.bin", "to": "old/2026/large"}
    lines = list(first.client.lines("POST", "/v1/renames/files", body=wanted))
    assert [line["copied_bytes"] >> 20 for line in lines] == [8, 10, 10]

    assert "into itself" in storage(first, "mv", "old", "old/2026/", status=2).err
    assert "no object or folder 'ol'" in storage(first, "mv", "ol", "new", status=3).err
    storage(first, "upload", str(tmp_path / "tripod"))
    done = first.run("storage", "mv", "old/tripod", "old/2026/run.sh", "/")
    assert done.status != 0 and "cannot rename 'old/tripod' to 'tripod'" in done.err
    assert keys(first) == ["old/2026/empty/", "old/2026/large", "old/tripod", "run.sh", "tripod"]
