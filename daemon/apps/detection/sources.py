"""The source files of a project in which its settings and its use of storage are most likely to show."""

from __future__ import annotations

import re
from collections.abc import Collection

from daemon.apps.detection.project import DEPTH_MAX, Project

SOURCES_MAX = 40
BATCH = 5
CHARACTERS_MAX = 200_000
"""No further batch is read after this much text, because a browser must send all of it in one request."""

_SUFFIXES = {"python": r"py", "nodejs": r"[cm]?[jt]s", "go": r"go"}
_NOT_THE_SERVER = re.compile(
    r"(^|/)(\.|(tests?|__tests__|e2e|spec|docs?|examples?|migrations|alembic|scripts|tools|bin|public|static|assets|"
    r"dist|build|vendor|client|frontend|components)/|(test_\w*|tests|conftest|setup|seed\w*|gulpfile)\.)|"
    r"[._](test|spec|min|d|config)\.\w+$|\.(example|sample)\.\w+$"
)
_TELLING = re.compile(r"settings|config|database|\bdb\b|_db\b|\bdb_|sqlite|stor(e|age)|upload|multer|knexfile|health")
_USUAL = re.compile(
    r"\b(app|main|server|index|application|api|models?|routes?|routers|urls|views|__init__|extensions)\b"
)


def read_sources(project: Project, language: str, *, with_go: bool = False) -> dict[str, str]:
    """Return the text of a few files in a language, without comment lines. Go is read only on request."""
    if language == "go" and not with_go:
        return {}

    def rank(path: str) -> tuple[int, int, str]:
        is_usual = _USUAL.search(path) is not None
        kind = (
            0
            if _TELLING.search(path.lower()) or (is_usual and "/" not in path)
            else 1
            if is_usual or "/" not in path
            else 2
        )
        return kind, path.count("/"), path

    paths = sorted(_server_paths(project, language), key=rank)
    sources: dict[str, str] = {}
    for start in range(0, SOURCES_MAX, BATCH):
        if sum(len(project.text(path)) for path in sources) < CHARACTERS_MAX:
            project.need(batch := paths[start : start + BATCH])
            sources |= {path: re.sub(r"(?m)^[ \t]*+(#|//).*", "", project.text(path)) for path in batch}
    return sources


def has_more_sources(project: Project, language: str, sources: Collection[str]) -> bool:
    """Return whether `read_sources` has left out files of the server."""
    return any(path not in sources for path in _server_paths(project, language, any_depth=True))


def may_be_read(path: str) -> bool:
    """Return whether the search for an app's data is likely to ask for a file."""
    is_known = re.search(r"(\.(py|[cm]?[jt]s|go|sh|prisma)|package\.json|requirements\.txt|go\.mod|Dockerfile)$", path)
    return is_known is not None and path.count("/") <= DEPTH_MAX and not _NOT_THE_SERVER.search(path)


def _server_paths(project: Project, language: str, *, any_depth: bool = False) -> list[str]:
    suffix = re.compile(rf"\.({_SUFFIXES.get(language, '(?!)')})$")
    paths = project.all_paths if any_depth else project.paths
    return [path for path in paths if suffix.search(path) and not _NOT_THE_SERVER.search(path)]
