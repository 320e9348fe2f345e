"""Files, through the command and through S3."""

from __future__ import annotations

import random
from pathlib import Path

import pytest
from botocore.exceptions import ClientError

from tests.e2e.cluster import Cluster
from tests.e2e.groups import get, put
from tests.e2e.s3 import create_key, s3_client
from tests.e2e.sample_app import worked

MIB = 1024 * 1024
NOT_FOUND = 3


def contents(folder: Path) -> dict[str, bytes]:
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def test_a_folder_is_uploaded_through_one_node_and_downloaded_through_another(mesh: Cluster, tmp_path: Path) -> None:
    first, second, third = mesh.nodes
    files = {"empty": b"", "notes & more/100%.txt": b"hello", "photo.jpg": random.Random(1).randbytes(2 * MIB + 17)}
    for name, content in files.items():
        (tmp_path / "album" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "album" / name).write_bytes(content)
    worked(first.run("storage", "upload", str(tmp_path / "album")))
    worked(second.run("storage", "download", "album", "--to", str(tmp_path / "back")))
    assert contents(tmp_path / "back" / "album") == files
    worked(second.run("storage", "rm", "album/photo.jpg"))
    assert third.run("storage", "cat", "album/photo.jpg").status == NOT_FOUND


def test_an_overwritten_file_is_restored_from_its_old_version(mesh: Cluster) -> None:
    first, second, third = mesh.nodes
    worked(first.run("storage", "mb", "drafts"))
    worked(first.run("storage", "versioning", "drafts", "on"))
    put(first, "drafts", "letter.txt", b"the good draft")
    (good,) = second.client.get("/v1/versions/drafts")["versions"]
    put(second, "drafts", "letter.txt", b"a mistake")
    assert get(third, "drafts", "letter.txt") == b"a mistake"
    worked(third.run("storage", "restore", "letter.txt", "--bucket", "drafts", "--version", good["version"]))
    assert get(first, "drafts", "letter.txt") == b"the good draft"


def test_boto3_stores_lists_and_deletes_objects_in_the_bucket_of_its_key(mesh: Cluster, tmp_path: Path) -> None:
    first, second, third = mesh.nodes
    key = create_key(first, "videos")
    mesh.wait_applied()
    writer, reader = s3_client(first, key), s3_client(second, key)
    video = random.Random(2).randbytes(8 * MIB + 1)  # boto3 sends this in two parts
    (tmp_path / "long.mp4").write_bytes(video)
    writer.upload_file(tmp_path / "long.mp4", "videos", "long.mp4")
    writer.put_object(Bucket="videos", Key="about.txt", Body=b"holidays")
    assert [each["Key"] for each in reader.list_objects_v2(Bucket="videos")["Contents"]] == ["about.txt", "long.mp4"]
    assert reader.get_object(Bucket="videos", Key="long.mp4")["Body"].read() == video
    assert get(third, "videos", "about.txt") == b"holidays"
    writer.delete_object(Bucket="videos", Key="long.mp4")
    with pytest.raises(reader.exceptions.NoSuchKey):
        reader.get_object(Bucket="videos", Key="long.mp4")
    with pytest.raises(ClientError, match="AccessDenied"):
        writer.put_object(Bucket="files", Key="about.txt", Body=b"")
