"""The code that a provider's service runs: a container image, a public Git repository, or an upload of this copy."""

from __future__ import annotations

import ipaddress
import json
import os
import re
import subprocess
from collections.abc import Iterable
from contextlib import suppress
from importlib import metadata
from pathlib import Path
from urllib.parse import urlsplit
from urllib.request import url2pathname

from mesh.dataclass import dataclass
from mesh.errors import UsageError
from scheduler.providers.sources import BRANCHES, COMMIT, TAGS, VERSION

FORGES = ("github.com", "gitlab.com", "bitbucket.org", "codeberg.org", "git.sr.ht")
"""Hosts that serve a repository at the same path over SSH and HTTPS."""

SSH_HOSTS = {"ssh.github.com": "github.com", "altssh.gitlab.com": "gitlab.com", "altssh.bitbucket.org": "bitbucket.org"}
LOCAL_SUFFIXES = (".local", ".localhost", ".internal", ".lan", ".home.arpa")

IMAGE = re.compile(r"[A-Za-z0-9][A-Za-z0-9._:/-]{0,380}(@sha[0-9]{3}:[0-9a-f]{64,128})?")
REF = re.compile(r"[A-Za-z0-9_][A-Za-z0-9._/+@-]{0,199}")
REPO_PATH = re.compile(r"(/[A-Za-z0-9._~%+-]{1,100}){1,4}")
ARCHIVE = re.compile(r"(https://github\.com/[^/]+/[^/]+)/archive/(?:refs/heads/)?(.+)\.(?:zip|tar\.gz)")
GIT_S = 10.0
PACKAGE_ROOT = Path(__file__).parents[2]


@dataclass(frozen=True, slots=True)
class Source:
    """An image, or a repository with a reference. A service that has neither got its code by upload."""

    image: str = ""
    repo: str = ""
    ref: str = ""

    def __str__(self) -> str:
        if not self.image and not self.repo:
            return "an upload of freecloud's source"
        ref = self.ref[:12] if re.fullmatch("[0-9a-f]{40,}", self.ref) else self.ref
        return f"the image {self.image}" if self.image else self.repo + (f" at {ref}" if ref else "")


def given_source(image: str, repo: str, ref: str) -> Source:
    """Check the values of --image, --repo and --ref. All may be empty. No error quotes a value with a password."""
    image, repo, ref = (text.strip(" \t\r\n\"'\ufeff") for text in (image, repo, ref))
    if image and (repo or ref):
        raise UsageError(f"--image and {'--repo' if repo else '--ref'} cannot be used together")
    if image and (not IMAGE.fullmatch(image) or "://" in image):
        raise UsageError("invalid --image", hint="use the form REGISTRY/OWNER/NAME:TAG, without https://")
    if ref and (not REF.fullmatch(ref) or ".." in ref):
        raise UsageError(f"invalid --ref {ref[:60]!r}", hint="give a branch or a commit")
    url = https_url(f"https://{repo}" if repo.partition("/")[0] in FORGES else repo) if repo else ""
    if repo and not url:
        why = "the provider builds from a public Git repository over HTTPS"
        raise UsageError("invalid --repo", why=why, hint="use the form https://github.com/OWNER/NAME")
    return Source(image, url, ref)


def https_url(remote: str) -> str:
    """Return a Git remote's public HTTPS URL without credentials, or "" if it has none."""
    remote = remote.strip().removeprefix("git+")
    if scp := re.fullmatch(r"(?:[^@/:]+@)?([^@/:]+):(?!//)/?(.+)", remote):
        remote = f"ssh://{scp[1]}/{scp[2]}"
    try:
        parts = urlsplit(remote)
        host, port = parts.hostname or "", parts.port
    except ValueError:
        return ""
    if parts.scheme != "https":
        host, port = SSH_HOSTS.get(host, host), None
        if parts.scheme not in ("ssh", "git", "http") or host not in FORGES:
            return ""
    path = parts.path.rstrip("/")
    path = path.removesuffix(".git") if host in FORGES else path
    if not _is_public(host) or not REPO_PATH.fullmatch(path):
        return ""
    return f"https://{host}{'' if port in (None, 443) else f':{port}'}{path}"


def installed_source() -> Source | None:
    """Return the public repository and the commit that this copy was installed from, if they are known."""
    direct_url = _direct_url(metadata.distributions(name="freecloud"))
    return source_of_install(direct_url) or source_of_checkout(PACKAGE_ROOT)


def local_clone(root: Path = PACKAGE_ROOT) -> Path | None:
    """Return the Git clone that the packages in `root` belong to or were installed from, if it still exists."""
    folders = [root]
    with suppress(ValueError, LookupError, TypeError, AttributeError):  # a malformed file names no folder
        url = json.loads(_direct_url(metadata.distributions(name="freecloud", path=[str(root)])))["url"]
        if url.startswith("file:"):
            folders.append(Path(url2pathname(urlsplit(url).path)))
    return next((folder for folder in folders if (folder / ".git").exists()), None)


def resolved_ref(repo: str, ref: str, clone: Path | None) -> str:
    """Return the whole commit of a short one or of a tag, if the clone knows it. Return any other reference as it is.

    A tag counts only if the repository is one of the clone's remotes, because a fork may have another of that name.
    """
    if clone is None or not ref or ref.startswith(BRANCHES) or re.fullmatch("[0-9a-f]{40}", ref):
        return ref
    if git_output(clone, "for-each-ref", "--count=1", f"{BRANCHES}{ref}", f"refs/remotes/*/{ref}"):
        return f"{BRANCHES}{ref}" if COMMIT.fullmatch(ref) or VERSION.fullmatch(ref) else ref
    name = ref if COMMIT.fullmatch(ref) else TAGS + ref.removeprefix(TAGS)
    commit = git_output(clone, "rev-parse", "--verify", "--quiet", f"{name}^{{commit}}")
    remotes = git_output(clone, "config", "--get-regexp", r"^remote\..*\.url$").split()
    if commit and name.startswith(TAGS) and repo.lower() not in (https_url(each).lower() for each in remotes):
        return name
    return commit or ref


def _direct_url(installs: Iterable[metadata.Distribution]) -> str:
    try:
        return next(filter(None, (each.read_text("direct_url.json") for each in installs)), "")
    except OSError, ValueError:
        return ""


def source_of_install(direct_url: str) -> Source | None:
    """Read an installer's `direct_url.json`, as specified by PEP 610."""
    with suppress(ValueError, LookupError, TypeError, AttributeError):  # a malformed file names no source
        record = json.loads(direct_url)
        url = record["url"]
        if record.get("subdirectory"):
            return None
        if url.startswith("file:"):
            source = source_of_checkout(Path(url2pathname(urlsplit(url).path)))
            commit = record.get("vcs_info", {}).get("commit_id")
            return _source(source.repo, commit) if source and commit else source
        if "vcs_info" in record:
            return _source(url, record["vcs_info"]["commit_id"]) if record["vcs_info"]["vcs"] == "git" else None
        if archive := ARCHIVE.fullmatch(url):
            return _source(archive[1], archive[2])
    return None


def source_of_checkout(folder: Path) -> Source | None:
    """Return a checkout's origin, and the newest commit of its history that the origin is known to have."""
    if not (folder / ".git").exists():  # Git would look in the parents, which may be another project
        return None
    pushed = git_output(folder, "for-each-ref", "--count=200", "--format=%(objectname)", "refs/remotes/origin").split()
    commit = (git_output(folder, "merge-base", "HEAD", *pushed) if pushed else "") or git_output(
        folder, "rev-parse", "HEAD"
    )
    remotes = (
        git_output(folder, "config", "--get", "remote.origin.url"),
        git_output(folder, "remote", "get-url", "origin"),
    )
    return _source(remotes[0], commit) or _source(remotes[1], commit)


def _source(remote: str, ref: str) -> Source | None:
    url = https_url(remote)
    return Source(repo=url, ref=ref) if url and REF.fullmatch(ref) else None


def git_output(folder: Path, *arguments: str) -> str:
    """Return the output of a local Git command, or "" if Git is missing or fails."""
    environment = {name: os.environ[name] for name in ("PATH", "HOME", "SYSTEMROOT", "SUDO_UID") if name in os.environ}
    command = ["git", "-C", str(folder), *arguments]
    try:
        done = subprocess.run(
            command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, timeout=GIT_S, check=True
        )
    except OSError, subprocess.SubprocessError:
        return ""
    return done.stdout.decode(errors="replace").strip()


def _is_public(host: str) -> bool:
    with suppress(ValueError):
        return ipaddress.IPv4Address(host).is_global
    return bool(re.fullmatch(r"[a-z0-9-]{1,63}(\.[a-z0-9-]{1,63}){1,6}", host)) and not host.endswith(LOCAL_SUFFIXES)
