"""`bucket:` in app.yaml."""

from __future__ import annotations

import pytest

from mesh.errors import ManifestError
from scheduler.manifest.manifest import decode_manifest, encode_manifest
from scheduler.manifest.manifest_reader import parse

APP = "name: shop\ncommand: run\n"


@pytest.mark.parametrize("name", ["uploads", "2026", "a-b", "x" * 63])
def test_a_release_keeps_its_bucket_beside_its_database(name: str) -> None:
    manifest = decode_manifest(encode_manifest(parse(f"{APP}database: true\nbucket: {name}\n")))
    assert (manifest.bucket, manifest.database_app) == (name, "shop")
    assert parse(APP).bucket == ""


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (APP + "bucket: true", "bucket must be the name of a bucket"),
        (APP + "bucket: [one, two]", "bucket must be the name of a bucket"),
        (APP + "bucket: My_Files", "invalid bucket name 'My_Files'"),
        (APP + "bucket: other:files", "invalid bucket name"),
        (APP + "bucket: ab", "3 to 63"),
        (APP + "bucket: abc\nuntrusted: true", "those nodes have no S3 port"),
        (APP + "bucket: abc\nenv: {AWS_REGION: x}\nsecrets: [BUCKET_NAME]", "`bucket` sets AWS_REGION, BUCKET_NAME"),
        ("name: site\nruntime: static\nbucket: abc", "a static site"),
    ],
)
def test_a_mistake_names_its_line_and_cause(text: str, message: str) -> None:
    with pytest.raises(ManifestError) as refused:
        parse(text)
    assert message in str(refused.value)
    assert refused.value.line == 3
