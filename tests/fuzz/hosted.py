"""A hosted node's variables and source, and the startup message that it sends through the database tunnel."""

from __future__ import annotations

import base64
from contextlib import suppress
from dataclasses import replace

from daemon.edge.hosted.envelope import PREFIXES, _checksum
from daemon.edge.hosted.variables import (
    VARIABLES,
    HostedIdentity,
    ListedMember,
    MemberList,
    decode_identity,
    decode_members,
    encode_variable,
)
from daemon.edge.standalone.location import decode_location
from daemon.providers.source import given_source, https_url
from daemon.sql.tunnel_server import user_in
from mesh.errors import UpgradeNeeded, UsageError
from mesh.names import MeshId
from mesh.security.identity import certificate_of_seed, pack_certificate
from query.pgwire.requests import startup

CONTENTS = (
    HostedIdentity(bytes(32), MeshId("m" * 26), "box", "eu", "https://box.example"),
    MemberList("m" * 8, 1, (ListedMember(pack_certificate(certificate_of_seed(bytes(32))), ("wss://g.example",)),)),
)
EXAMPLES = (
    *(VARIABLES.encode(content) for content in CONTENTS),
    *(encode_variable(content).encode() for content in CONTENTS),
    VARIABLES.encode(replace(CONTENTS[0], seed=b"short")),
    VARIABLES.encode(replace(CONTENTS[1], members=())),
    f"{encode_variable(CONTENTS[0])} FREECLOUD_MEMBERS=x".encode(),
    b"''",
    b"git@github.com:owner/name.git",
    b"https://user:secret@git.example:8443/owner/name",
    startup("app_web", "freecloud", {"options": "-c role=app_other"}),
)


def parse(raw: bytes) -> None:
    """Read the bytes as a pasted value, as the content of a valid value, as a startup message and as a source."""
    content = base64.urlsafe_b64encode(raw + _checksum(raw)).decode().rstrip("=")
    for decode, prefix in zip((decode_identity, decode_members, decode_location), PREFIXES.values(), strict=True):
        for value in (raw.decode(errors="surrogateescape"), prefix + content):
            with suppress(UsageError, UpgradeNeeded):
                decode(value)
    with suppress(UsageError):
        user_in(raw)
    text = raw.decode(errors="surrogateescape")
    url = https_url(text)
    assert url.isascii() and "@" not in url
    for flags in ((text, "", ""), ("", text, ""), ("", "", text)):
        with suppress(UsageError):
            given_source(*flags)
