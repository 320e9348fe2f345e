"""Modes and times that other S3 clients wrote, and `--exclude` patterns."""

from __future__ import annotations

import os
from contextlib import suppress

from cli.storage.attributes import Attributes
from cli.storage.excludes import Excludes
from mesh.errors import UsageError

EXAMPLES = (b"100644", b"47755", b"33188", b"-1.5", b"1000000000.123456789", b"!mine/**/[a-c]?.log", b"[[:x:]", b"#a\\")
WORDS = (b"*", b"**/", b"[", b"]", b"!", b"/", b"./", b"mine/", b"\n", b".", b"-", b"100", b"777")


def parse(raw: bytes) -> None:
    text = os.fsdecode(raw)
    for is_folder in (False, True):
        attributes = Attributes.parse({"mode": text, "mtime": text}, is_folder=is_folder)
        assert attributes.mode is None or 0 <= attributes.mode <= 0o777
        headers = attributes.headers(is_folder=is_folder)
        metadata = {name.removeprefix("x-amz-meta-"): value for name, value in headers.items()}
        assert Attributes.parse(metadata, is_folder=is_folder) == attributes
    with suppress(UsageError):
        excludes = Excludes([text], ["mine"])
        assert excludes.covers("a/b.log") or not excludes.covers("a/")
