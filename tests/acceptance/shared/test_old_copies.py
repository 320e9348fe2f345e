"""Deleted and replaced files on a real mesh."""

import os

from tests.acceptance.shared.test_moving_files import storage


def test_a_file_a_folder_and_a_bucket_come_back(mesh, tmp_path):
    first, second, third = mesh.nodes
    there, large = ("--bucket", "undone"), os.urandom(2 << 20)
    (tmp_path / "trip").mkdir()
    (tmp_path / "trip/large").write_bytes(large)
    storage(first, "mb", "undone")
    storage(first, "public", "undone")
    for text in ("good", "bad"):
        (tmp_path / "trip/note").write_text(text)
        storage(first, "upload", *there, str(tmp_path / "trip"))

    _, copy = second.client.get("/v1/versions/undone", prefix="trip/note")["versions"]
    assert storage(second, "cat", *there, "trip/note", "--version", copy["version"]).out == "good"
    assert (
        "cannot be shared" in storage(second, "share", *there, "trip/note", "--version", copy["version"], status=2).err
    )
    storage(second, "restore", *there, "trip/note")
    assert storage(third, "cat", *there, "trip/note").out == "good"

    storage(first, "rm", *there, "--recursive", "trip")
    storage(first, "rb", "undone")
    assert "undone was removed" in storage(second, "buckets").err
    assert "restored 2 files" in storage(second, "restore", *there, "/").err
    assert b"".join(third.client.content("GET", "/v1/buckets/undone/trip/large")) == large
    (bucket,) = third.client.get("/v1/buckets", name="undone")["buckets"]
    assert (bucket["public"], bucket["old_copies"]["count"]) == (False, 4)

    storage(first, "rm", *there, "--recursive", "trip")
    storage(first, "rb", "undone")
    assert "deleted 6 old copies" in storage(third, "purge-old", *there, "/").err
    assert "no bucket" in storage(second, "restore", *there, "/", status=3).err
