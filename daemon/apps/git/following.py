"""The record of a followed branch, and its transitions. No I/O. Times are in Unix milliseconds.

The leader claims a commit in the record before it deploys it, and a claimed commit is not claimed again. If a leader is
lost before it has created the release, the next one withdraws the claim and starts again. That cannot deploy the commit
twice, because a release is proposed only as the successor of the current one, and only if no release has its commit.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import asdict, field, replace
from typing import Literal

from daemon.apps.git.source import GitSource
from mesh.dataclass import dataclass

POLL_S, POLL_S_MIN, POLL_S_MAX = 60, 5, 86_400
COMMITS_KEPT = 200
INTERRUPTIONS_MAX = 3
MESSAGE_CHARACTERS_MAX = 1000
LOG_LINES_MAX, LOG_CHARACTERS_MAX = 20, 200
SHORT = 12

State = Literal["deploying", "deployed", "failed", "skipped", "cancelled"]


@dataclass(frozen=True, slots=True)
class Attempt:
    """The handling of one commit."""

    commit: str
    state: State
    at_ms: int
    newest_release: int  # of the app, when the state was recorded
    release: int = 0  # made from the commit
    message: str = ""
    log: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class Follow:
    source: GitSource  # its ref is a branch
    poll_s: int
    mesh_id: str  # differs in a mesh that was restored from a backup
    webhook_key: str = field(repr=False)
    paused: str = ""  # the reason
    tip: str = ""  # the last commit that was handled
    claimed: Sequence[str] = ()  # newest last
    attempt: Attempt | None = None
    interruptions: int = 0  # in a row
    trouble: str = ""  # why the last check of the repository failed
    trouble_code: str = ""
    webhook_ms: int = 0  # of the last valid webhook; a change makes the leader check at once
    maker: str = ""  # as `Principal.maker`, of the caller who started or resumed it; "" if it was not recorded

    @property
    def is_deploying(self) -> bool:
        return self.attempt is not None and self.attempt.state == "deploying"


def why_paused(follow: Follow, mesh_id: str) -> str:
    """Return the reason for a pause, or "". A restored copy of a mesh must not deploy beside the original unasked."""
    return follow.paused or ("the mesh was restored from a backup" if follow.mesh_id != mesh_id else "")


def with_attempt(follow: Follow, attempt: Attempt) -> Follow:
    """Record the claim of a commit, or its result."""
    log = [line[:LOG_CHARACTERS_MAX] for line in attempt.log[-LOG_LINES_MAX:]]
    attempt = replace(attempt, message=attempt.message[:MESSAGE_CHARACTERS_MAX], log=log)
    claimed = [*(each for each in follow.claimed if each != attempt.commit), attempt.commit][-COMMITS_KEPT:]
    interruptions = follow.interruptions if attempt.state == "deploying" else 0
    changed = replace(follow, tip=attempt.commit, claimed=claimed, attempt=attempt, interruptions=interruptions)
    return with_trouble(changed, "", "")


def with_trouble(follow: Follow, code: str, text: str) -> Follow:
    """Record the result of a check. Another text for the same cause changes nothing, and so needs no Raft entry."""
    if code == follow.trouble_code:
        return follow
    return replace(follow, trouble_code=code, trouble=text[:MESSAGE_CHARACTERS_MAX])


def withdrawn(follow: Follow, message: str) -> Follow:
    """Cancel the attempt in progress, so that its commit is looked at again."""
    if follow.attempt is None or not follow.is_deploying:
        return follow
    claimed = [each for each in follow.claimed if each != follow.attempt.commit]
    return replace(follow, tip="", claimed=claimed, attempt=replace(follow.attempt, state="cancelled", message=message))


def interrupted(follow: Follow) -> Follow:
    """Handle a claim whose leader was lost before it created a release. A commit that keeps causing this fails."""
    assert follow.attempt is not None
    if follow.interruptions + 1 >= INTERRUPTIONS_MAX:
        message = f"its deploy was interrupted {INTERRUPTIONS_MAX} times"
        return with_attempt(follow, replace(follow.attempt, state="failed", message=message))
    return replace(withdrawn(follow, "its deploy was interrupted"), interruptions=follow.interruptions + 1)


def paused(follow: Follow, reason: str) -> Follow:
    return with_trouble(replace(withdrawn(follow, "following was paused"), paused=reason), "", "")


def resumed(follow: Follow, mesh_id: str) -> Follow:
    return replace(follow, paused="", mesh_id=mesh_id)


def problem_of(follow: Follow, app: str, stable_release: int) -> str:
    """Describe why the app does not run the branch's newest commit, or return "".

    Args:
        stable_release: The app's current release if it is stable, or else 0. A later deploy settles a failure.
    """
    if follow.trouble:
        return f"cannot check the repository of {app}: {follow.trouble}"
    attempt = follow.attempt
    if attempt is None or attempt.state not in ("failed", "skipped") or stable_release > attempt.newest_release:
        return ""
    return f"commit {attempt.commit[:SHORT]} of {app} is not deployed: {attempt.message}"


def encode(follow: Follow) -> bytes:
    fields = asdict(follow)
    if not follow.maker:
        del fields["maker"]  # the previous release cannot read it
    return json.dumps(fields, ensure_ascii=False).encode(errors="replace")


def decode(content: bytes) -> Follow:
    found = json.loads(content)
    attempt = found["attempt"] and Attempt(**found["attempt"])
    return Follow(**found | {"source": GitSource(**found["source"]), "attempt": attempt})
