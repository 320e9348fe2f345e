"""Turns the output of a failed git command into an error that names the cause. No I/O."""

from __future__ import annotations

import re
from collections.abc import Iterable

from daemon.apps.git.source import Remote
from mesh.errors import FailedError, FreecloudError, MissingError, RefusedError, UnavailableError

WORDS_CHARACTERS_MAX = 300

_DENIED = r"Authentication failed|could not read (Username|Password)|returned error: 40[13]|Permission denied \("
_NOT_FOUND = r"repository.* not found|does not appear to be a git repository|could not be found|Cannot find repository"
_NO_COMMIT = r"not our ref|couldn't find remote ref|unadvertised object"
_HOST_KEY = r"Host key verification failed|REMOTE HOST IDENTIFICATION HAS CHANGED"
_UNREACHABLE = r"Could not resolve|Failed to connect|Connection (refused|reset|timed out)|unreachable|too slow|error: 5"


def explain_failure(what: str, remote: Remote, output: Iterable[str], *, has_credential: bool) -> FreecloudError:
    lines = [line.strip() for line in output if line.strip()]
    text, words = "\n".join(lines), _last_words(lines)
    if re.search(_HOST_KEY, text):
        why = "the server's host key differs from the one that was recorded at the first contact"
        hint = f"if that is expected, run `freecloud git logout {remote.url}` and create a new deploy key"
        return RefusedError(what, why=why, hint=hint, code="git.host-key")
    if re.search(_DENIED, text):
        why = "the server rejected the credential" if has_credential else "it is private or does not exist"
        return RefusedError(what, why=why, hint=_credential_hint(remote), code="git.denied")
    if re.search(_NOT_FOUND, text, re.IGNORECASE):
        hint = f"check the URL; for a private repository, {_credential_hint(remote)}"
        return MissingError(what, why="the server has no such repository", hint=hint, code="git.not-found")
    if re.search(_NO_COMMIT, text):
        return MissingError(what, why="the repository does not offer that commit", code="git.ref")
    if "no space left on device" in text.lower():
        return FailedError(what, why="this node's disk is full", hint="see `freecloud disk`", code="git.failed")
    if re.search(_UNREACHABLE, text):
        return UnavailableError(what, why=words, code="git.unreachable")
    return FailedError(what, why=words, code="git.failed")


def _credential_hint(remote: Remote) -> str:
    if remote.scheme == "ssh":
        return f"add the key that `freecloud git key {remote.url}` prints to the repository's deploy keys"
    return f"store a token that can read it with `freecloud git login {remote.identity.removeprefix('https://')}`"


def _last_words(lines: list[str]) -> str:
    causes = [line for line in lines if line.startswith(("ssh:", "fatal:", "error:"))] or lines or ["git failed"]
    words = re.sub(r"^(fatal|error): (unable to access '[^']*': )?", "", causes[0])
    return "".join(char if char.isprintable() else " " for char in words[:WORDS_CHARACTERS_MAX])
