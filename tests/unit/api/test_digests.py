"""A body that is something else than announced is not kept, nor one whose announcement makes no sense."""

from __future__ import annotations

from base64 import b64encode
from hashlib import new
from pathlib import Path

import pytest

from daemon.api.files.digests import digests_of
from mesh.errors import UsageError
from tests.unit.api.test_buckets import api

BODY = b"0123456789"
MD5 = b64encode(new("md5", BODY, usedforsecurity=False).digest()).decode()
SHA = b64encode(new("sha256", BODY).digest()).decode()

pytestmark = pytest.mark.autojump


async def test_what_arrives_as_announced_is_kept_and_nothing_else(tmp_path: Path) -> None:
    async with api(tmp_path) as client:
        for fields in (
            {"Content_MD5": MD5},
            {"Content_Digest": f"sha-256=:{SHA}:"},
            {"Repr_Digest": f"unheard-of=:AAAA:, md5=:{MD5}:,sha-256=:{SHA}:"},
        ):
            assert (await client.ask("PUT", "/v1/buckets/photos/b", BODY, **fields))[0] == 200, fields
            status, _, told = await client.ask("PUT", "/v1/buckets/photos/c", b"012345678x", **fields)
            assert (status, b"checksum mismatch" in told) == (400, True), fields
        assert client.kept() == {"a": 10, "b": 10}


@pytest.mark.parametrize(
    "fields",
    [
        {"content-md5": "no base64!"},
        {"content-md5": "AAAA"},
        {"content-digest": f"sha-256={SHA}"},
        {"content-digest": f"md5=:{MD5}: md5=:{MD5}:"},
        {"repr-digest": "sha-256=:AAAA:"},
    ],
)
def test_an_announcement_that_makes_no_sense_is_refused(fields: dict[str, str]) -> None:
    with pytest.raises(UsageError, match="is not a valid digest"):
        digests_of(fields)


def test_two_announcements_that_cannot_both_be_true_are_refused() -> None:
    """The second one would be checked, and the first forgotten."""
    other = b64encode(bytes(16)).decode()
    assert list(digests_of({"content-md5": MD5, "content-digest": f"md5=:{MD5}:"})) == ["md5"]
    with pytest.raises(UsageError, match="conflicts with another digest"):
        digests_of({"content-md5": MD5, "content-digest": f"md5=:{other}:"})
