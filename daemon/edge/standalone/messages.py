"""The RPC methods by which a keeper learns what a standalone node has built, and fetches it encrypted."""

from __future__ import annotations

from dataclasses import field

from mesh.dataclass import dataclass
from mesh.link.priorities import Priority
from mesh.names import Role
from mesh.rpc.server import CallType, Method
from mesh.versioned import Codec, Limits

PIECE_BYTES = 64 * 1024
BUILDS_MAX = 64
BUILD_BYTES_MAX = 1024 * 1024 * 1024
PROBLEM_CHARS_MAX = 300

BUILDS = Codec(Limits(total_bytes_max=PIECE_BYTES + 1024, text_bytes_max=2048, bytes_max=PIECE_BYTES, items_max=1024))


@BUILDS.message("standalone.list-builds")
@dataclass(frozen=True, slots=True)
class ListBuilds:
    saved: tuple[str, ...]  # the builds that the bucket's index lists


@BUILDS.message("standalone.builds")
@dataclass(frozen=True, slots=True)
class BuildList:
    """A node's builds, and its experience with its folder."""

    folder: str  # the one in its variable
    builds: tuple[tuple[str, str], ...]  # name and app
    ready: tuple[int, ...]  # the assignment indexes of the healthy replicas, whose builds are all listed
    refused: tuple[bytes, ...] = ()  # the first part's name of each object that it found damaged
    problem: str = ""  # why it cannot read the index


@BUILDS.message("standalone.fetch-build")
@dataclass(frozen=True, slots=True)
class FetchBuild:
    name: str


@BUILDS.message("standalone.build-piece")
@dataclass(frozen=True, slots=True)
class BuildPiece:
    """A piece of the build's encrypted parts, which follow each other without a separator."""

    total_bytes: int
    content: bytes = field(repr=False)


LIST_BUILDS = Method(
    "standalone.list-builds",
    ListBuilds,
    BuildList,
    BUILDS,
    Role.TRUSTED,
    Priority.CONTROL,
    CallType.UNARY,
    allow_untrusted=True,
)
"""A node that started without FREECLOUD_STANDALONE refuses it."""

FETCH_BUILD = Method(
    "standalone.fetch-build",
    FetchBuild,
    BuildPiece,
    BUILDS,
    Role.TRUSTED,
    Priority.BULK,
    CallType.STREAM,
    allow_untrusted=True,
)
