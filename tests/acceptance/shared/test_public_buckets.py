"""Public buckets, websites, CORS and purging on real nodes, with Varnish and with a double of Cloudflare."""

from __future__ import annotations

import http.client
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import pytest
from botocore.exceptions import ClientError

from daemon.api.files.cdn_management import TEST_PATH
from tests.e2e.cloudflare import TOKEN, ZONE, cloudflare
from tests.e2e.cluster import Cluster, Daemon, wait_until
from tests.e2e.s3 import create_key, endpoint_of, s3_client
from tests.e2e.varnish import VARNISHD, varnish

APP = "https://app.example.com"


class Reply(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes


@pytest.fixture(scope="module")
def s3(mesh: Cluster) -> Any:
    """A client of the first node."""
    return s3_client(mesh.nodes[0], create_key(mesh.nodes[0]))


def fetch(url: str, method: str = "GET", body: bytes | None = None, **headers: str) -> Reply:
    """Make a request to the URL's port on loopback, whatever its host is."""
    parts = urlsplit(url)
    connection = http.client.HTTPConnection("127.0.0.1", parts.port, timeout=60)
    try:
        sent = {"host": parts.netloc} | {name.replace("_", "-"): value for name, value in headers.items()}
        connection.request(method, parts._replace(scheme="", netloc="").geturl(), body, sent)
        response = connection.getresponse()
        return Reply(response.status, {name.lower(): value for name, value in response.getheaders()}, response.read())
    finally:
        connection.close()


def storage(node: Daemon, *words: str, stdin: str = "", status: int = 0) -> str:
    done = node.run("storage", *words, stdin=stdin)
    assert done.status == status, done.err
    return done.out + done.err


def wait_for_header(url: str, name: str, value: str) -> None:
    wait_until(f"{url} has {name}: {value}", lambda: fetch(url).headers.get(name) == value)


def test_a_public_bucket_serves_current_objects_and_nothing_else(mesh: Cluster, s3: Any) -> None:
    first, second = mesh.nodes[:2]
    s3.create_bucket(Bucket="photos")
    s3.put_bucket_versioning(Bucket="photos", VersioningConfiguration={"Status": "Enabled"})
    old = s3.put_object(Bucket="photos", Key="a.txt", Body=b"old")["VersionId"]
    s3.put_object(Bucket="photos", Key="a.txt", Body=b"current", Metadata={"owner": "ann"})
    s3.put_object(Bucket="photos", Key="own.txt", Body=b"", CacheControl="max-age=5")
    base = f"{endpoint_of(second)}/photos"
    private = fetch(f"{base}/a.txt")
    assert private.status == 403
    assert private.body == fetch(f"{endpoint_of(second)}/absent/a.txt").body

    assert f"{endpoint_of(first)}/photos/" in storage(first, "public", "photos", "--cache", "2h")
    wait_for_header(f"{base}/a.txt", "cache-control", "public, max-age=0, s-maxage=7200")
    wait_for_header(f"{base}/own.txt", "cache-control", "max-age=5")
    read = fetch(f"{base}/a.txt?v=2", x_amz_checksum_mode="ENABLED")
    assert (read.body, read.headers["content-security-policy"]) == (b"current", "sandbox")
    assert not [name for name in read.headers if name.startswith("x-amz-")]
    assert fetch(f"{base}/a.txt", "HEAD").headers["content-length"] == "7"
    assert fetch(f"{base}/a.txt", range="bytes=0-2").body == b"cur"
    assert fetch(f"{base}/a.txt", if_none_match=read.headers["etag"]).status == 304
    assert fetch(f"{base}/b.txt").status == 404
    for path in ("", "/", "?list-type=2", "?versions", "?cors", f"/a.txt?versionId={old}", "/a.txt?tagging"):
        assert fetch(base + path).status == 403, path
    assert fetch(f"{base}/a.txt?response-content-type=text/html").status == 403
    assert {fetch(f"{base}/a.txt", method).status for method in ("PUT", "DELETE", "POST", "PURGE")} == {403}
    assert " public " in next(line for line in storage(first, "buckets").splitlines() if "photos" in line)

    first.client.delete("/v1/public/photos")
    wait_until("the bucket is private", lambda: fetch(f"{base}/a.txt").status == 403)


def test_a_new_bucket_of_the_same_name_is_private(mesh: Cluster, s3: Any) -> None:
    node = mesh.nodes[0]
    s3.create_bucket(Bucket="again")
    node.client.call("PUT", "/v1/public/again", body={"website": True})
    s3.delete_bucket(Bucket="again")
    s3.create_bucket(Bucket="again")
    s3.put_object(Bucket="again", Key="a.txt", Body=b"secret")
    assert fetch(f"{endpoint_of(node)}/again/a.txt").status == 403
    assert fetch(f"{endpoint_of(node)}/a.txt", host="again.localhost").status == 403
    assert "again" not in [each["name"] for each in node.client.get("/v1/public")["buckets"]]


def test_a_website_has_an_origin_of_its_own(mesh: Cluster, s3: Any) -> None:
    node = mesh.nodes[0]
    s3.create_bucket(Bucket="site")
    for key in ("index.html", "my docs/index.html"):
        s3.put_object(Bucket="site", Key=key, Body=key.encode(), ContentType="text/html")
    (site,) = node.run("storage", "public", "site", "--website", "--json").json["website_urls"]
    assert site == f"http://site.localhost:{urlsplit(endpoint_of(node)).port}/"
    start = fetch(f"{site}?versions")
    assert (start.status, start.body) == (200, b"index.html")
    assert "content-security-policy" not in start.headers
    assert fetch(f"{endpoint_of(node)}/site/index.html").headers["content-security-policy"] == "sandbox"
    assert fetch(f"{site}my%20docs/").body == b"my docs/index.html"
    moved = fetch(f"{site}my%20docs?page=2")
    assert (moved.status, moved.headers["location"]) == (302, "./my%20docs/?page=2")
    assert b"NoSuchKey" in fetch(f"{site}absent").body

    s3.put_object(Bucket="site", Key="404.html", Body=b"lost", ContentType="text/html")
    wait_until("the error page is served", lambda: fetch(f"{site}absent").body == b"lost")
    missing = fetch(f"{site}absent/", range="bytes=0-1", if_none_match="*")
    assert (missing.status, missing.body, missing.headers["cache-control"]) == (404, b"lost", "no-store")
    assert fetch(f"{site}index.html", "PUT", b"").status == 405
    presigned = s3.generate_presigned_url("get_object", {"Bucket": "site", "Key": "index.html"})
    assert fetch(presigned, host="site.localhost").status == 400
    assert site in storage(node, "public")


def test_cors_rules_let_a_browser_upload_by_presigned_url(mesh: Cluster, s3: Any) -> None:
    s3.create_bucket(Bucket="uploads")
    url = s3.generate_presigned_url("put_object", {"Bucket": "uploads", "Key": "a.png", "ContentType": "image/png"})
    asked = {"access_control_request_method": "PUT", "access_control_request_headers": "Content-Type"}
    assert fetch(url, "OPTIONS", origin=APP, **asked).status == 403
    rule = {
        "ID": "app",
        "AllowedOrigins": ["https://*.example.com"],
        "AllowedMethods": ["PUT", "GET"],
        "AllowedHeaders": ["*"],
        "ExposeHeaders": ["ETag"],
        "MaxAgeSeconds": 60,
    }
    s3.put_bucket_cors(Bucket="uploads", CORSConfiguration={"CORSRules": [rule]})
    other = s3_client(mesh.nodes[1], create_key(mesh.nodes[0], "uploads", read_only=True))
    assert other.get_bucket_cors(Bucket="uploads")["CORSRules"] == [rule]
    with pytest.raises(ClientError, match="AccessDenied"):
        other.delete_bucket_cors(Bucket="uploads")

    allowed = fetch(url, "OPTIONS", origin=APP, **asked)
    assert (allowed.status, allowed.headers["access-control-allow-headers"]) == (200, "content-type")
    assert fetch(url, "OPTIONS", origin="https://example.org", **asked).status == 403
    done = fetch(url, "PUT", b"png", origin=APP, content_type="image/png")
    assert (done.status, done.headers["access-control-expose-headers"]) == (200, "ETag")
    refused = fetch(url, "PUT", b"png", origin=APP, content_type="text/html")
    assert (refused.status, refused.headers["access-control-allow-origin"]) == (403, APP)
    anonymous = fetch(url.partition("?")[0])
    assert (anonymous.status, anonymous.headers["vary"].split(",")[0]) == (403, "Origin")

    s3.delete_bucket_cors(Bucket="uploads")
    with pytest.raises(ClientError, match="NoSuchCORSConfiguration"):
        s3.get_bucket_cors(Bucket="uploads")


@pytest.mark.skipif(VARNISHD is None, reason="Varnish is not installed")
def test_varnish_misses_hits_and_is_purged_by_a_write_through_another_node(mesh: Cluster, s3: Any) -> None:
    writer, origin = mesh.nodes[:2]
    s3.create_bucket(Bucket="cached")
    for key in ("docs/index.html", "a (1).txt", "kept.txt"):
        s3.put_object(Bucket="cached", Key=key, Body=b"one")
    writer.client.call("PUT", "/v1/public/cached", body={"website": True})
    with varnish(origin.addresses["s3"]) as cdn:
        assert "PURGE requests" in storage(writer, "cdn", "cached", "--url", cdn)
        origin.client.get("/v1/cdn/cached")  # waits until this node has the setting
        assert fetch(f"{cdn}/docs/").headers["x-cache"] == "MISS"
        changing = [f"{cdn}/{path}" for path in ("docs/", "docs/index.html", "a%20(1).txt", "a%20%281%29.txt")]
        for url in (*changing, f"{cdn}/kept.txt"):
            wait_for_header(url, "x-cache", "HIT")

        s3.put_object(Bucket="cached", Key="docs/index.html", Body=b"two")
        s3.delete_object(Bucket="cached", Key="a (1).txt")
        wait_until("both are purged", lambda: writer.client.get("/v1/cdn/cached")["purged"] >= 3)
        for reply in map(fetch, changing):  # only a node that cannot reach the leader may still serve the old content
            assert reply.body != b"one" or reply.headers["cache-control"] == "no-store"
        wait_until("it is new", lambda: [fetch(url).body for url in changing[:2]] == [b"two", b"two"])
        wait_until("it is gone", lambda: [fetch(url).status for url in changing[2:]] == [404, 404])
        assert fetch(f"{cdn}/kept.txt").headers["x-cache"] == "HIT"


@pytest.mark.nightly
@pytest.mark.skipif(VARNISHD is None, reason="Varnish is not installed")
def test_a_whole_bucket_is_purged_on_request_and_when_it_becomes_private(mesh: Cluster, s3: Any) -> None:
    node = mesh.nodes[0]
    s3.create_bucket(Bucket="many")
    for number in range(600):
        s3.put_object(Bucket="many", Key=f"{number:03}", Body=b"x")
    storage(node, "public", "many")
    with varnish(node.addresses["s3"]) as cdn:
        storage(node, "cdn", "many", "--url", f"{cdn}/many")
        url = f"{cdn}/many/599"
        wait_for_header(url, "x-cache", "HIT")
        storage(node, "purge", "many")
        wait_until("all are purged", lambda: node.client.get("/v1/cdn/many")["purged"] == 600)
        assert fetch(url).headers["x-cache"] == "MISS"
        wait_for_header(url, "x-cache", "HIT")
        storage(node, "public", "many", "--off")
        wait_until("the copy is gone", lambda: fetch(url).status == 403)
    assert "cannot reach" in storage(node, "purge", "many", "599", status=1)
    assert "CDN purges" in str(node.status()["warnings"])
    storage(node, "cdn", "many", "--off")
    assert "CDN purges" not in str(node.status()["warnings"])


def test_every_kind_of_change_is_purged_at_cloudflare(mesh: Cluster, s3: Any, tmp_path: Path) -> None:
    node, site = mesh.nodes[0], "https://cdn.example.com"
    s3.create_bucket(Bucket="edge")
    s3.put_bucket_versioning(Bucket="edge", VersioningConfiguration={"Status": "Enabled"})
    keys = ("restored", "unversioned", "retyped", "expired")
    versions = {key: s3.put_object(Bucket="edge", Key=key, Body=b"x")["VersionId"] for key in keys}
    node.client.call("PUT", "/v1/public/edge", body={})
    with cloudflare() as double:
        flags = ("--url", site, "--cloudflare", ZONE, "--cloudflare-api", double.api)
        storage(node, "cdn", "edge", *flags, stdin=f'\ufeff"{TOKEN}"\r\n')

        (tmp_path / "native").write_text("x")
        storage(node, "upload", str(tmp_path / "native"), "--bucket", "edge")
        storage(node, "restore", "restored", "--version", versions["restored"], "--bucket", "edge")
        s3.delete_object(Bucket="edge", Key="unversioned", VersionId=versions["unversioned"])
        s3.copy_object(Bucket="edge", Key="copied", CopySource="edge/retyped")
        s3.copy_object(Bucket="edge", Key="retyped", CopySource="edge/retyped", MetadataDirective="REPLACE")
        upload = {"Bucket": "edge", "Key": "joined"}
        upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
        part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})

        def all_are_purged() -> bool:
            """Set the rule again, because that applies it at once."""
            node.client.call("PATCH", "/v1/buckets/edge", body={"expiry": [{"prefix": "expired", "after_s": 1}]})
            purged = set(double.purged["files"]) - {f"{site}/{TEST_PATH}"}
            return purged == {f"{site}/{key}" for key in (*keys, "native", "copied", "joined")}

        wait_until("all are purged", all_are_purged, poll_s=0.3)
        assert TOKEN not in str(node.client.get("/v1/cdn/edge")) + str(node.client.get("/v1/secrets"))


@pytest.mark.nightly
def test_failed_purges_are_counted_and_retried(mesh: Cluster, s3: Any) -> None:
    first, second = mesh.nodes[:2]
    s3.create_bucket(Bucket="retry")
    storage(first, "public", "retry")
    with cloudflare() as double:
        flags = ("--url", "https://retry.example.com", "--cloudflare", ZONE, "--cloudflare-api", double.api)
        shown = storage(first, "cdn", "retry", *flags, stdin="a-wrong-token")
        assert "401" in shown
        assert "a-wrong-token" not in shown
        s3.put_object(Bucket="retry", Key="a", Body=b"x")
        wait_until("another node shows it", lambda: "are failing" in storage(second, "cdn", "retry"))

        double.is_throttling = True
        storage(first, "cdn", "retry", *flags, stdin=TOKEN)
        wait_until("it is throttled", lambda: "429" in second.client.get("/v1/cdn/retry")["last_error"])
        double.is_throttling = False
        wait_until("it is purged", lambda: "https://retry.example.com/a" in double.purged["files"])
        storage(first, "purge", "retry")
        wait_until("all is purged", lambda: double.purged["hosts"] == ["retry.example.com"])
        s3.create_bucket(Bucket="rival")
        assert "already serves" in storage(first, "cdn", "rival", *flags[:2], status=1)
