"""The S3 data of a stored home: access keys, objects, multipart uploads, a website with a CDN, and a remote."""

from __future__ import annotations

import json
from pathlib import Path

from tests.e2e.cluster import Daemon, wait_until
from tests.e2e.s3 import create_key, s3_client
from tests.e2e.s3_double import S3Double

S3_LEVEL = 19

BUCKET, WEBSITE, APP_BUCKET = "photos-15", "website-2", "filed-29"
"""They share the index group of `files`, because each further group would add 100 KB or more to the archive."""

KEY_OBJECT = "access-key.json"
"""Holds the output of `storage keys create`, because the key is random."""

NOTE = b"seen at the lake"
NOTE_HEADERS = {"ContentType": "text/plain", "CacheControl": "max-age=5", "Metadata": {"bird": "heron"}}

PARTS = (b"heron, " * 750_000, b"and the end")
"""The first is a little above the minimum size of a part, and does not end where a chunk does."""

PAGE = b"<h1>Herons</h1>"
CORS_RULE = {
    "ID": "reader",
    "AllowedOrigins": ["http://localhost:*"],
    "AllowedMethods": ["GET"],
    "AllowedHeaders": ["range"],
    "ExposeHeaders": ["ETag"],
    "MaxAgeSeconds": 60,
}
CDN_URL, CDN_NETWORK = f"http://127.0.0.1:9/{WEBSITE}", "127.0.19.0/24"

APP = "filer"
MANIFEST = f"name: {APP}\nsource: .\ncommand: python3 -m http.server $PORT\nbucket: {APP_BUCKET}\n"

REMOTE, REMOTE_CAP_BYTES = "far", 20_000_000


def remote_double() -> S3Double:
    """Return an empty double with the remote's address and credential."""
    double = S3Double("127.0.19.1", 6719)
    double.credential["secret_access_key"] = "only-the-double-accepts-this"
    return double


def use_s3(node: Daemon, folder: Path) -> None:
    def do(*words: str, stdin: str = "") -> None:
        done = node.run(*words, stdin=stdin)
        assert done.status == 0, done.err

    key = create_key(node, BUCKET, WEBSITE)
    client = s3_client(node, key)
    client.put_object(Bucket=BUCKET, Key=KEY_OBJECT, Body=json.dumps(key).encode())
    client.put_object(Bucket=BUCKET, Key="note.txt", Body=NOTE, ChecksumAlgorithm="SHA256", **NOTE_HEADERS)
    for name, parts in (("complete", PARTS), ("incomplete", PARTS[:1])):
        upload, listed = {"Bucket": BUCKET, "Key": name}, []
        started = client.create_multipart_upload(**upload, **NOTE_HEADERS, ChecksumAlgorithm="CRC32")
        upload["UploadId"] = started["UploadId"]
        for number, part in enumerate(parts, 1):
            sent = client.upload_part(**upload, PartNumber=number, Body=part, ChecksumAlgorithm="CRC32")
            listed.append({"PartNumber": number, "ETag": sent["ETag"], "ChecksumCRC32": sent["ChecksumCRC32"]})
        if name == "complete":
            client.complete_multipart_upload(**upload, MultipartUpload={"Parts": listed})

    client.put_object(Bucket=WEBSITE, Key="index.html", Body=PAGE, ContentType="text/html")
    client.put_bucket_cors(Bucket=WEBSITE, CORSConfiguration={"CORSRules": [CORS_RULE]})
    do("storage", "public", WEBSITE, "--website", "--cache", "10m")
    do("storage", "cdn", WEBSITE, "--url", CDN_URL, "--address", CDN_NETWORK)

    (app := folder / APP).mkdir()
    (app / "app.yaml").write_text(MANIFEST)
    do("deploy", str(app))

    with remote_double() as double:
        flags = ["--name", REMOTE, "--endpoint", double.url, "--bucket", double.settings["bucket"], "--cap", "20MB"]
        flags += ["--access-key-id", double.credential["access_key_id"], "--no-rotate"]
        do("storage", "remote", "add", "s3", *flags, stdin=double.credential["secret_access_key"])
        wait_until("the remote has a chunk", lambda: node.client.get("/v1/remotes")["remotes"][0]["chunks"])
