"""Unmodified S3 clients with their default settings, over HTTP and TLS, on real nodes."""

from __future__ import annotations

import filecmp
import http.client
import os
import random
import shutil
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import httpx
import pytest
from botocore.exceptions import ClientError

from tests.e2e.cluster import Daemon, cluster, wait_until
from tests.e2e.isolation import is_apart
from tests.e2e.s3 import Key, ca_bundle_of, create_key, endpoint_of, s3_client, s3_environment

MIB = 1024 * 1024
TOOLS = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "freecloud-tests"
ODD_NAMES = ("plain.txt", "a b+c%20&=.txt", "café 日本.txt", "deep/er/file#1?.bin")


@dataclass
class Port:
    """One node's S3 port, with a key for all buckets."""

    node: Daemon
    other_node: Daemon
    key: Key
    scheme: str

    def bucket(self, purpose: str) -> tuple[Any, str]:
        """Create a bucket, and return a boto3 client and the bucket's name."""
        s3, name = s3_client(self.node, self.key), f"{purpose}-{self.scheme}"
        s3.create_bucket(Bucket=name)
        return s3, name

    def fetch(self, url: str, method: str = "GET", body: bytes | None = None) -> tuple[int, Any, bytes]:
        """Use a presigned URL as a browser would."""
        parts = urlsplit(url)
        if parts.scheme == "https":
            trust = ssl.create_default_context(cafile=ca_bundle_of(self.node))
            connection: Any = http.client.HTTPSConnection(parts.netloc, timeout=60, context=trust)
        else:
            connection = http.client.HTTPConnection(parts.netloc, timeout=60)
        try:
            connection.request(method, f"{parts.path}?{parts.query}", body)
            response = connection.getresponse()
            return response.status, response.headers, response.read()
        finally:
            connection.close()

    def run(self, home: Path, *command: str | Path, **variables: str) -> str:
        """Run a client with nothing of this machine's environment. It must succeed without a warning."""
        environment = {"PATH": os.defpath, "HOME": str(home), "LANG": "C.UTF-8", **s3_environment(self.node, self.key)}
        done = subprocess.run(command, env=environment | variables, capture_output=True, text=True, timeout=900)
        assert (done.returncode, done.stderr) == (0, ""), done.stdout + done.stderr
        return done.stdout


@pytest.fixture(scope="module")
def ports() -> Iterator[dict[str, Port]]:
    if not is_apart():
        pytest.skip("listens beyond loopback, which needs the network namespace of a pytest worker")
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with cluster(folder) as made:
            plain, secure = made.add(), made.add("--s3", "0.0.0.0:0")
            wait_until("both see both", lambda: all(made.alive(node) == 2 for node in made.nodes))
            key = create_key(plain)
            yield {"http": Port(plain, secure, key, "http"), "https": Port(secure, plain, key, "https")}
    finally:
        shutil.rmtree(folder, ignore_errors=True)


@pytest.fixture(params=["http", "https"])
def port(request: pytest.FixtureRequest, ports: dict[str, Port]) -> Port:
    assert endpoint_of(ports[request.param].node).startswith(f"{request.param}://")
    return ports[request.param]


def tool(name: str) -> Path:
    path = TOOLS / name / "bin" / name
    if not path.exists():
        pytest.skip(f"needs {name}, which `make nightly` installs")
    return path


def make_tree(folder: Path, large_mib: int) -> Path:
    noise = random.Random(large_mib)
    for name in ODD_NAMES:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(noise.randbytes(noise.randrange(200_000)))
    (folder / "empty").touch()
    with (folder / "large.bin").open("wb") as file:
        file.writelines(noise.randbytes(MIB + 1) for _ in range(large_mib))
    return folder


def assert_same_files(expected: Path, actual: Path) -> None:
    names, found = (
        {str(path.relative_to(top)) for path in top.rglob("*") if path.is_file()} for top in (expected, actual)
    )
    assert found == names
    assert filecmp.cmpfiles(expected, actual, names, shallow=False)[1:] == ([], [])


def test_boto3_stores_reads_copies_lists_and_deletes(port: Port) -> None:
    s3, bucket = port.bucket("boto")
    keys = sorted([*ODD_NAMES, "/lead//and/../dots/."])
    for key in keys:
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode(), Metadata={"owner": "ann"}, CacheControl="max-age=5")
        got = s3.get_object(Bucket=bucket, Key=key)
        assert (got["Body"].read(), got["Metadata"], got["CacheControl"]) == (
            key.encode(),
            {"owner": "ann"},
            "max-age=5",
        )
        assert "ChecksumCRC32" in got and "ContentEncoding" not in got
    assert [each["Key"] for each in s3.list_objects_v2(Bucket=bucket)["Contents"]] == keys
    assert s3.get_object(Bucket=bucket, Key="plain.txt", Range="bytes=-3")["Body"].read() == b"txt"

    s3.copy_object(Bucket=bucket, Key="copy", CopySource={"Bucket": bucket, "Key": ODD_NAMES[1]})
    assert s3.get_object(Bucket=bucket, Key="copy")["Body"].read() == ODD_NAMES[1].encode()
    with pytest.raises(ClientError, match="PreconditionFailed"):
        s3.put_object(Bucket=bucket, Key="copy", Body=bytes(2 * MIB), IfNoneMatch="*")
    s3.delete_object(Bucket=bucket, Key="copy")
    with pytest.raises(s3.exceptions.NoSuchKey):
        s3.get_object(Bucket=bucket, Key="copy")
    s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key} for key in keys]})
    s3.delete_bucket(Bucket=bucket)


def test_boto3_presigned_urls(port: Port) -> None:
    v2, bucket = port.bucket("presigned")
    for s3 in (v2, s3_client(port.node, port.key, signature_version="s3v4")):
        place, content = {"Bucket": bucket, "Key": ODD_NAMES[1]}, os.urandom(100)
        assert port.fetch(s3.generate_presigned_url("put_object", place), "PUT", content)[0] == 200
        url = s3.generate_presigned_url("get_object", {**place, "ResponseContentDisposition": 'inline; filename="a b"'})
        status, headers, body = port.fetch(url)
        assert (status, headers["content-disposition"], body) == (200, 'inline; filename="a b"', content)
        assert port.fetch(url, "DELETE")[0] == 403


@pytest.mark.nightly_except("https")
def test_files_pass_between_boto3_and_the_storage_command(port: Port, tmp_path: Path) -> None:
    s3, bucket = port.bucket("both")
    content = random.Random(1).randbytes(9 * MIB + 1)
    (tmp_path / "large.bin").write_bytes(content)
    s3.upload_file(tmp_path / "large.bin", bucket, "from-s3.bin")
    assert s3.head_object(Bucket=bucket, Key="from-s3.bin")["ETag"].endswith('-2"')
    done = port.other_node.run("storage", "download", "from-s3.bin", "--to", str(tmp_path), "--bucket", bucket)
    assert done.status == 0, done.err
    assert (tmp_path / "from-s3.bin").rename(tmp_path / "cli.bin").read_bytes() == content

    done = port.other_node.run("storage", "upload", str(tmp_path / "cli.bin"), "--bucket", bucket)
    assert done.status == 0, done.err
    for key in ("cli.bin", "from-s3.bin"):
        s3.download_file(bucket, key, tmp_path / "back.bin")
        assert (tmp_path / "back.bin").read_bytes() == content


def test_boto3_presigned_forms(port: Port) -> None:
    v2, bucket = port.bucket("forms")
    trust = ssl.create_default_context(cafile=ca_bundle_of(port.node))
    origin = "https://app.example.org"
    rule = {"AllowedOrigins": [origin], "AllowedMethods": ["POST"]}
    v2.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": [rule]})
    with httpx.Client(verify=trust, trust_env=False, timeout=60, headers={"origin": origin}) as browser:
        for s3 in (v2, s3_client(port.node, port.key, signature_version="s3v4")):
            form = s3.generate_presigned_post(
                bucket, "up/${filename}", Conditions=[["content-length-range", 1, 2 * MIB]]
            )
            content = os.urandom(2 * MIB)
            stored, refused = (
                browser.post(form["url"], data=form["fields"], files={"file": ("café 1.bin", sent)})
                for sent in (content, content + b"1")
            )
            assert (stored.status_code, refused.status_code) == (204, 400) and "EntityTooLarge" in refused.text
            assert stored.headers["location"] == f"{endpoint_of(port.node)}/{bucket}/up/caf%C3%A9%201.bin"
            assert [each.headers["access-control-allow-origin"] for each in (stored, refused)] == [origin, origin]
            assert s3.get_object(Bucket=bucket, Key="up/café 1.bin")["Body"].read() == content


@pytest.mark.parametrize("port, acl", [("http", "public-read"), ("https", "")], indirect=["port"])
def test_django_storages(port: Port, acl: str, tmp_path: Path) -> None:
    s3, bucket = port.bucket("django")
    if acl:
        assert port.other_node.run("storage", "public", bucket).status == 0
    port.run(tmp_path, sys.executable, "-m", "tests.e2e.django_site", bucket, tmp_path / "static", acl)
    stored = [each["Key"] for each in s3.list_objects_v2(Bucket=bucket)["Contents"]]
    assert stored == ["media/export.bin", "static/css/site.css"]


@pytest.mark.nightly
def test_aws_cli(port: Port, tmp_path: Path) -> None:
    def aws(*words: str | Path) -> str:
        return port.run(tmp_path, tool("aws"), "s3", *words)

    tree, name = make_tree(tmp_path / "tree", 20), f"aws-{port.scheme}"
    bucket = f"s3://{name}"
    aws("mb", bucket)
    assert name in aws("ls")
    aws("sync", tree, f"{bucket}/tree")
    assert aws("sync", tree, f"{bucket}/tree") == ""
    assert "PRE deep/" in aws("ls", f"{bucket}/tree/")
    aws("mv", "--recursive", f"{bucket}/tree", f"{bucket}/moved")
    assert "tree/" not in aws("ls", "--recursive", bucket)
    aws("sync", f"{bucket}/moved", tmp_path / "back")
    assert_same_files(tree, tmp_path / "back")

    aws("cp", tree / "plain.txt", f"{bucket}/one file.txt")
    status, headers, body = port.fetch(aws("presign", f"{bucket}/one file.txt").strip())
    assert (status, headers["content-type"], body) == (200, "text/plain", (tree / "plain.txt").read_bytes())
    aws("rb", "--force", bucket)
    assert name not in aws("ls")


@pytest.mark.nightly
def test_rclone(port: Port, tmp_path: Path) -> None:
    def rclone(*words: str | Path) -> str:
        remote = {"TYPE": "s3", "PROVIDER": "Other", "ENV_AUTH": "true", "ENDPOINT": endpoint_of(port.node)}
        variables = {f"RCLONE_CONFIG_FC_{name}": value for name, value in remote.items()}
        variables |= {"SSL_CERT_FILE": ca_bundle_of(port.node) or "", "AWS_CA_BUNDLE": ""}
        return port.run(tmp_path, tool("rclone"), "--quiet", *words, **variables)

    tree = make_tree(tmp_path / "tree", 201)  # rclone uses multipart above 200 MiB
    bucket = f"fc:rclone-{port.scheme}"
    rclone("sync", tree, f"{bucket}/tree")
    rclone("check", tree, f"{bucket}/tree")
    os.utime(tree / "plain.txt", (1_000_000, 1_000_000))  # rclone copies the object onto itself
    (tree / "empty").unlink()
    rclone("sync", tree, f"{bucket}/tree")
    rclone("copy", f"{bucket}/tree", f"{bucket}/copy")
    rclone("copy", f"{bucket}/copy", tmp_path / "back")
    assert_same_files(tree, tmp_path / "back")
    assert (tmp_path / "back" / "plain.txt").stat().st_mtime == 1_000_000
    port.node.client.call("PUT", f"/v1/public/rclone-{port.scheme}", body={})
    with pytest.raises(AssertionError, match="--s3-acl public-read"):
        rclone("copy", "--s3-acl", "private", tree / "plain.txt", f"{bucket}/public")
    rclone("copy", "--s3-acl", "public-read", tree / "plain.txt", f"{bucket}/public")
    rclone("purge", bucket)
    assert bucket.removeprefix("fc:") not in rclone("lsd", "fc:")


@pytest.mark.nightly
def test_restic(port: Port, tmp_path: Path) -> None:
    def restic(*words: str | Path) -> str:
        variables = {
            "RESTIC_REPOSITORY": f"s3:{endpoint_of(port.node)}/restic-{port.scheme}",
            "RESTIC_PASSWORD": "for this test",
            "RESTIC_CACERT": ca_bundle_of(port.node) or "",
        }
        return port.run(tmp_path, tool("restic"), *words, **variables)

    tree = make_tree(tmp_path / "tree", 40)
    restic("init")
    restic("backup", tree)
    restic("backup", make_tree(tree, 20))
    restic("forget", "--keep-last", "1")
    restic("prune")
    assert "no errors were found" in restic("check", "--read-data")
    restic("restore", f"latest:{tree}", "--target", tmp_path / "back")
    assert_same_files(tree, tmp_path / "back")
