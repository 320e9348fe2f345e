"""Folders on a real node: a round trip without root's privileges, and exchanges with S3 clients."""

from __future__ import annotations

import os
import random
import shutil
import stat
import subprocess
import tempfile
from collections.abc import Iterator
from copy import copy
from pathlib import Path

import pytest

from tests.e2e.cluster import Daemon, cluster
from tests.e2e.s3 import create_key, endpoint_of, s3_client, s3_environment

MIB = 1024 * 1024
TOOLS = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "freecloud-tests"
WITHOUT_PRIVILEGES = ("setpriv", "--bounding-set=-dac_override,-dac_read_search,-fowner", "--inh-caps=-all")
MODES = {
    "key": 0o600,
    "run.sh": 0o755,
    "plain/café 1+1.txt": 0o644,
    "plain/empty/": 0o755,
    "private/": 0o700,
    "private/letter": 0o644,
    "read-only/": 0o555,
    "read-only/file": 0o444,
}


@pytest.fixture(scope="module")
def node() -> Iterator[Daemon]:
    """Start a node, whose commands obey file modes even when the tests run as root."""
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with cluster(folder) as made:
            limited = copy(made.add())
            if os.geteuid() == 0:
                limited.prefix = WITHOUT_PRIVILEGES
            yield limited
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def make_folder(top: Path, large_mib: int = 0) -> Path:
    for name in MODES:
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).mkdir(exist_ok=True) if name.endswith("/") else (top / name).write_text(name)
    (top / "large").write_bytes(random.Random(1).randbytes(large_mib * MIB + 1))
    for number, (name, mode) in enumerate(MODES.items()):
        (top / name).chmod(mode)
        os.utime(top / name, ns=(0, 10**18 + number * 1_234_567_891))
    return top


def contents(top: Path) -> dict[str, int]:
    return {str(path.relative_to(top)): hash(path.read_bytes()) for path in top.rglob("*") if path.is_file()}


def attributes(top: Path, *, folders: bool = True) -> dict[str, tuple[int, int]]:
    found = {name: (top / name).stat() for name in MODES if folders or not name.endswith("/")}
    return {name: (stat.S_IMODE(status.st_mode), status.st_mtime_ns) for name, status in found.items()}


def storage(node: Daemon, *words: str | Path, status: int = 0) -> str:
    """Run a storage command and return its stderr."""
    done = node.run("storage", *map(str, words))
    assert done.status == status, done.err
    return done.err


def test_a_folder_comes_back_and_an_unreadable_one_stops_nothing(node: Daemon, tmp_path: Path) -> None:
    mine, back = make_folder(tmp_path / "mine"), tmp_path / "back" / "mine"
    storage(node, "upload", mine)
    storage(node, "download", "mine", "--to", back.parent)
    assert (contents(back), attributes(back)) == (contents(mine), attributes(mine))

    (mine / "run.sh").chmod(0o700)
    (mine / "read-only/file").chmod(0o644)
    (mine / "read-only/file").write_text("edited")
    (mine / "private").chmod(0)
    errors = storage(node, "sync", mine, "--delete", status=2)
    (mine / "private").chmod(0o700)
    assert errors.splitlines() == [
        f"freecloud: cannot read {mine}/private: Permission denied",
        "uploaded 1 file (6 B), 1 with a new mode or time, 5 skipped (5 unchanged), 1 failed",
    ]
    storage(node, "sync", back, "--down", "--delete")
    assert (contents(back), attributes(back)) == (contents(mine), attributes(mine))


@pytest.mark.nightly
def test_delete_removes_a_read_only_folder(node: Daemon, tmp_path: Path) -> None:
    mine = make_folder(tmp_path / "shrinking")
    storage(node, "sync", mine, "--exclude", "read-only")
    storage(node, "sync", mine, "--down", "--delete", "--yes")
    assert not (mine / "read-only").exists()


@pytest.mark.nightly
def test_an_object_with_irregular_parts_is_compared_and_keeps_its_metadata(node: Daemon, tmp_path: Path) -> None:
    s3, content = s3_client(node, create_key(node, "parts")), random.Random(2).randbytes(11 * MIB)
    place = {"Bucket": "parts", "Key": "odd/a"}
    upload = s3.create_multipart_upload(**place, Metadata={"owner": "me", "mode": "rw-"})["UploadId"]
    parts = [
        {"PartNumber": number, "ETag": s3.upload_part(**place, UploadId=upload, PartNumber=number, Body=body)["ETag"]}
        for number, body in enumerate((content[: 5 * MIB + 7], content[5 * MIB + 7 :]), 1)
    ]
    etag = s3.complete_multipart_upload(**place, UploadId=upload, MultipartUpload={"Parts": parts})["ETag"]
    file, sync = tmp_path / "odd" / "a", ("sync", tmp_path / "odd", "--bucket", "parts")
    storage(node, *sync, "--down")
    assert file.read_bytes() == content
    file.chmod(0o600)
    assert "uploaded 0 files" in storage(node, *sync)
    head = s3.head_object(**place)
    assert (head["ETag"], head["Metadata"]["owner"], head["Metadata"]["mode"]) == (etag, "me", "100600")
    file.write_bytes(content[:-1] + bytes([content[-1] ^ 1]))
    assert "downloaded 1 file" in storage(node, *sync, "--down", "--yes")
    assert file.read_bytes() == content


def run_client(node: Daemon, home: Path, name: str, *words: str | Path) -> str:
    """Run rclone or the AWS CLI with a new key, and with nothing of this machine's environment."""
    program = TOOLS / name / "bin" / name
    if not program.exists():
        pytest.skip(f"needs {name}, which `make nightly` installs")
    remote = {"TYPE": "s3", "PROVIDER": "Other", "ENV_AUTH": "true", "ENDPOINT": endpoint_of(node)}
    environment = {"PATH": os.defpath, "HOME": str(home), "LANG": "C.UTF-8"}
    environment |= s3_environment(node, create_key(node, name))
    environment |= {f"RCLONE_CONFIG_FC_{setting}": value for setting, value in remote.items()}
    done = subprocess.run([program, *words], env=environment, capture_output=True, text=True, timeout=600)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.nightly
def test_files_keep_their_modes_and_times_to_and_from_rclone(node: Daemon, tmp_path: Path) -> None:
    mine, flags = make_folder(tmp_path / "mine", 12), ("--metadata", "--s3-upload-cutoff=6M")
    run_client(node, tmp_path, "rclone", "sync", *flags, mine, "fc:rclone/theirs")
    storage(node, "download", "theirs", "--bucket", "rclone", "--to", tmp_path)
    assert "already up to date" in storage(node, "sync", tmp_path / "theirs", "--bucket", "rclone")
    storage(node, "upload", mine, "--bucket", "rclone")
    run_client(node, tmp_path, "rclone", "sync", *flags, "fc:rclone/mine", tmp_path / "back")
    for copied in (tmp_path / "theirs", tmp_path / "back"):
        assert contents(copied) == contents(mine)
        assert attributes(copied, folders=False) == attributes(mine, folders=False)


@pytest.mark.nightly
def test_folders_go_to_and_from_the_aws_cli(node: Daemon, tmp_path: Path) -> None:
    mine = make_folder(tmp_path / "mine", 17)
    run_client(node, tmp_path, "aws", "s3", "sync", mine, "s3://aws/theirs")
    storage(node, "download", "theirs", "--bucket", "aws", "--to", tmp_path)
    assert "already up to date" in storage(node, "sync", tmp_path / "theirs", "--bucket", "aws", "--down")
    assert "uploaded 0 files" in storage(node, "sync", mine, "--bucket", "aws", "--prefix", "theirs")
    storage(node, "upload", mine, "--bucket", "aws")
    run_client(node, tmp_path, "aws", "s3", "sync", "s3://aws/mine", tmp_path / "back")
    assert contents(tmp_path / "theirs") == contents(tmp_path / "back") == contents(mine)
