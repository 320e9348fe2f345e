"""Validates the URL, ref and path of a Git source, so that git reads none as an option, command or file. No I/O."""

from __future__ import annotations

import re

from mesh.dataclass import dataclass
from mesh.errors import UsageError

TEXT_CHARACTERS_MAX = 500
PORTS = {"https": 443, "http": 80, "ssh": 22}
COMMIT = re.compile(r"[0-9a-f]{40}|[0-9a-f]{64}")

_HOST = r"(?P<host>[a-z0-9][a-z0-9._-]*|\[[0-9a-f:.]+\])"
_USER = r"(?P<user>\w[\w.-]*)@"
_PORT = r"(?::(?P<port>\d{1,5}))?"
_FORMS = tuple(
    re.compile(form, re.ASCII | re.IGNORECASE)
    for form in (
        rf"(?P<scheme>https?)://{_HOST}{_PORT}(?P<path>/[\w.~+@%/-]*)?",
        rf"(?P<scheme>ssh)://{_USER}{_HOST}{_PORT}(?P<path>/[\w.~+@/-]*)",
        rf"{_USER}{_HOST}:(?P<path>[\w.~/][\w.~+@/-]*)",
    )
)
_INVALID_REF = re.compile(r"^[-+/.]|[ ~^:?*\[\\]|\.\.|@\{|//|/\.|\.lock(/|$)|[/.]$|^@$")
"""The rules of git-check-ref-format(1), and the first characters that have a meaning in an option or a refspec."""


@dataclass(frozen=True, slots=True)
class Remote:
    """The address of a repository, or of a whole server if `path` is empty."""

    url: str
    scheme: str
    host: str
    port: int
    path: str  # without `.git` and without slashes at its ends

    @property
    def server(self) -> str:
        """The scheme, host and port, such as https://github.com."""
        return f"{self.scheme}://{self.host}" + f":{self.port}" * (self.port != PORTS[self.scheme])

    @property
    def identity(self) -> str:
        """The same text for the usual spellings of a repository's URL."""
        return f"{self.server}/{self.path}"

    @property
    def name(self) -> str:
        """The folder that `git clone` would create."""
        return self.path.rpartition("/")[2].lstrip(".")[:100] or "app"


@dataclass(frozen=True, slots=True)
class GitSource:
    """A place in a repository, and the flags of `freecloud deploy` that choose an app there."""

    url: str
    ref: str = ""  # a branch, a tag or a full commit id; "" for the default branch
    path: str = "."  # a folder or a manifest
    process: str = ""
    dockerfile: str | None = None  # "" for the folder's own


def parse_remote(url: str, *, may_be_server: bool = False) -> Remote:
    """Read an HTTP or SSH URL. The error never quotes it, because it may contain a password."""
    if re.match(r"(?i)https?://[^/]*@|ssh://[^/@]*:[^/]*@", url):
        hint = "remove them, and store a token with `freecloud git login HOST`"
        raise UsageError("a repository's URL cannot contain credentials", hint=hint, code="git.url")
    found = next(filter(None, (form.fullmatch(url[:TEXT_CHARACTERS_MAX]) for form in _FORMS)), None)
    if found is not None and len(url) <= TEXT_CHARACTERS_MAX:
        parts = found.groupdict()
        scheme, path = parts.get("scheme", "ssh").lower(), (parts["path"] or "").strip("/").removesuffix(".git")
        port = int(parts.get("port") or PORTS[scheme])
        if 0 < port < 65536 and (path or may_be_server) and not {".", ".."} & {*path.split("/")}:
            written = scheme + url[len(scheme) :] if "scheme" in parts else url
            return Remote(written, scheme, parts["host"].lower(), port, path)
    hint = "use https://HOST/PATH, USER@HOST:PATH or ssh://USER@HOST:PORT/PATH"
    raise UsageError("invalid repository URL", hint=hint, code="git.url")


def check_source(source: GitSource) -> None:
    """Raise UsageError unless every field is valid."""
    parse_remote(source.url)
    if source.ref and (not _is_plain(source.ref) or _INVALID_REF.search(source.ref)):
        hint = "give a branch, a tag or a full commit id"
        raise UsageError(f"invalid ref {source.ref[:80]!r}", hint=hint, code="git.ref")
    for path in (source.path, source.dockerfile or "."):
        if not _is_plain(path) or path.startswith("/") or {"..", ".git"} & {*path.lower().split("/")}:
            why = "it must be a relative path inside the repository"
            raise UsageError(f"invalid path {path[:80]!r}", why=why, code="git.path")
    if source.process and not _is_plain(source.process):
        raise UsageError(f"invalid process type {source.process[:80]!r}")


def _is_plain(text: str) -> bool:
    return 0 < len(text) <= TEXT_CHARACTERS_MAX and text.isprintable()


@dataclass(frozen=True, slots=True)
class Target:
    """A ref of the remote repository, and its commit."""

    ref: str  # a full name such as refs/heads/main, or a commit id
    commit: str

    @property
    def branch(self) -> str:
        """The branch's name; "" for a tag or a commit."""
        return self.ref.removeprefix("refs/heads/") if self.ref.startswith("refs/heads/") else ""


def candidates(ref: str) -> list[str]:
    """List the full names that a ref may stand for, preferred one first."""
    if ref in ("", "HEAD"):
        return ["HEAD"]
    return [ref] if ref.startswith("refs/") else [f"refs/heads/{ref}", f"refs/tags/{ref}"]


def find_target(ref: str, listing: str) -> Target | None:
    """Look a ref up in the output of `git ls-remote --symref`."""
    lines = [line.partition("\t") for line in listing.split("\n")]
    commits = {name: value for value, _, name in lines if COMMIT.fullmatch(value)}
    links = {name: value.removeprefix("ref: ") for value, _, name in lines if value.startswith("ref: refs/heads/")}
    for name in candidates(ref):
        if commit := commits.get(name):
            full = links.get(name, name)
            return Target(full if _is_plain(full) and not _INVALID_REF.search(full) else name, commit)
    return None
