"""Image manifests, and their agreement with the image's configuration."""

from __future__ import annotations

import json
from contextlib import suppress

import pytest

from mesh.errors import UsageError
from scheduler.images.manifest import LAYERS_MAX, MANIFEST_BYTES_MAX, check_config, check_digest, parse_manifest

OCI = "application/vnd.oci.image."
CONFIG = {"mediaType": OCI + "config.v1+json", "digest": "sha256:" + "c" * 64, "size": 7}
LAYER = {"mediaType": OCI + "layer.v1.tar+zstd", "digest": "sha256:" + "a" * 64, "size": 100}
MANIFEST = {"schemaVersion": 2, "config": CONFIG, "layers": [LAYER, LAYER]}
SETTINGS = {"os": "linux", "architecture": "arm64", "rootfs": {"diff_ids": ["x", "x"]}}


def encoded(document, **changes):
    return json.dumps(document | changes).encode()


def test_a_repeated_layer_counts_once_and_the_manifest_comes_last():
    manifest = parse_manifest(content := encoded(MANIFEST))
    assert [blob.size_bytes for blob in manifest.blobs] == [7, 100, len(content)]
    assert (len(manifest.layers), manifest.size_bytes) == (2, 107 + len(content))
    assert check_config(manifest, encoded(SETTINGS)).architecture == "arm64"
    assert parse_manifest(encoded(MANIFEST, layers=None)).layers == ()


@pytest.mark.parametrize(
    ("content", "why"),
    [
        (b"\xff", "decode"),
        (b"[" * 100_000, "while decoding a JSON array"),
        (b"[]", "not a JSON object"),
        (b" " * (MANIFEST_BYTES_MAX + 1), "larger than 1 MiB"),
        (encoded(MANIFEST, manifests=[]), "index of several images"),
        (encoded(MANIFEST, schemaVersion=1), "schema version 2"),
        (encoded(MANIFEST, config=CONFIG | {"mediaType": "application/vnd.cncf.helm.config.v1+json"}), "artifact"),
        (encoded(MANIFEST, layers=[LAYER] * (LAYERS_MAX + 1)), "at most 128"),
        (encoded(MANIFEST, layers=[LAYER | {"digest": "sha256:../" + "a" * 61}]), "layer 1 has no SHA-256 digest"),
        (encoded(MANIFEST, layers=[LAYER | {"size": -1}]), "size of layer 1"),
        (encoded(MANIFEST, layers=[LAYER, LAYER | {"size": 1}]), "two sizes"),
        (encoded(MANIFEST, layers=[LAYER | {"mediaType": OCI + "layer.v1.tar+gzip+encrypted"}]), "unsupported type"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_an_invalid_manifest_is_refused_with_its_cause(content, why):
    with pytest.raises(UsageError, match=why):
        parse_manifest(content)


@pytest.mark.parametrize(
    ("changes", "why"),
    [({"os": ""}, "no operating system"), ({"architecture": "\x1b"}, "architecture"), ({"rootfs": {}}, "2 layers")],
)
def test_a_configuration_must_fit_its_manifest(changes, why):
    with pytest.raises(UsageError, match=why):
        check_config(parse_manifest(encoded(MANIFEST)), encoded(SETTINGS, **changes))


@pytest.mark.parametrize("value", [None, True, 1.5, "", [], [[]], {}, {"diff_ids": 1}], ids=repr)
def test_a_value_of_any_type_is_read_or_refused(value):
    manifests = [
        *(encoded(MANIFEST, **{key: value}) for key in MANIFEST),
        *(encoded(MANIFEST, layers=[LAYER | {key: value}]) for key in LAYER),
    ]
    for content in manifests:
        with suppress(UsageError):
            assert parse_manifest(content).layers == ()
    for key in SETTINGS:
        with pytest.raises(UsageError):
            check_config(parse_manifest(encoded(MANIFEST)), encoded(SETTINGS, **{key: value}))
    with pytest.raises(UsageError):
        check_digest(str(value))
