"""The manifest keys `public` and `untrusted`."""

import pytest

from mesh.errors import ManifestError
from scheduler.manifest.app_secrets import with_app_secrets
from scheduler.manifest.manifest import decode_manifest, encode_manifest
from scheduler.manifest.manifest_reader import parse

WEB = "name: web\ncommand: python app.py\n"


def test_only_a_hosted_app_has_secrets_and_a_database():
    manifest = with_app_secrets(parse(WEB + "untrusted: 'hosted'\nsecrets: [KEY]\ndatabase: true"), {"env:web"})
    assert (manifest.hosted, manifest.untrusted) == (True, False)
    assert manifest.secrets == ("KEY", "database:web", "env:web")
    manifest = with_app_secrets(parse(WEB + "untrusted: true"), {"env:web"})
    assert (manifest.hosted, manifest.untrusted, manifest.secrets) == (False, True, ())


@pytest.mark.parametrize("line", ["public: true", "untrusted: hosted"])
def test_the_keys_survive_encoding(line):
    manifest = parse(WEB + line)
    assert decode_manifest(encode_manifest(manifest)) == manifest


@pytest.mark.parametrize(
    ("lines", "cause"),
    [
        ("untrusted: maybe", "must be true, false or hosted"),
        ("untrusted: [hosted]", "must be true, false or hosted"),
        ("untrusted:", "must be true, false or hosted"),
        ("untrusted: hosted\nexclusive: true", "an exclusive app cannot run on hosted nodes"),
        ("database: true\nuntrusted: true", "cannot use secrets or a database"),
        ("public: everyone", "public must be true or false"),
        ("public: true\nkind: worker", "does not apply to a worker"),
    ],
)
def test_mistakes_are_named_at_their_line(lines, cause):
    with pytest.raises(ManifestError, match=cause) as raised:
        parse(WEB + lines)
    assert raised.value.line == 3
