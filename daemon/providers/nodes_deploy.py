"""Waits until a hosting provider has deployed a new node's container and the node has connected to the mesh."""

from __future__ import annotations

import re
import time

from daemon.client import Client
from daemon.documents.hosted import NodeService
from daemon.providers.nodes_records import host_of, plain, reread, service_of
from daemon.providers.session import Progress, Session
from mesh.errors import DeadlineError, ExhaustedError, FailedError, FreecloudError, MissingError, UnavailableError
from scheduler.providers.adapter import Deployment

LOCAL_POLL_S = 0.2
FIRST_POLL_S = 0.5
POLL_GROWTH = 1.6

CONNECT_S = 300.0
"""The time that a node gets to connect once its provider calls it live."""

LOG_LINES = 20
LOG_LINE_CHARS = 300
LOG_MARGIN_S = 60.0
"""Allows for a difference between this machine's clock and the provider's."""

ESCAPES = re.compile(r"\x1b(\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(\x07|\x1b\\)|[()][0-9A-B])")
PRIVATE_KEY = re.compile(r"fci_[A-Za-z0-9_-]+")

STATES = {
    "none": "has not started a deployment yet",
    "queued": "has queued the deployment",
    "building": "is building the image, which can take several minutes",
    "starting": "is starting the container",
    "live": "runs the container; connecting to it",
}


class BuildFailed(FailedError):
    """A deployment did not bring up its node. `log` has the last lines of the provider's log, as plain text."""

    log: tuple[str, ...] = ()


def await_node(client: Client, session: Session, record: NodeService, progress: Progress, wait_s: float) -> NodeService:
    """Watch the mesh often and the provider seldom, until the node has connected."""
    title, now = session.provider.title, time.monotonic()
    deadline, poll_at, pause_s = now + wait_s, now, FIRST_POLL_S
    state, began, live_at, told = "none", now, now, ""
    while (record := _current(client, record))["state"] != "connected":
        now = time.monotonic()
        if now >= poll_at:
            try:
                deployment = host_of(session).deployment(service_of(record))
            except (UnavailableError, ExhaustedError) as error:  # the node can connect without the provider's API
                text = f"{error.what}: {error.why}; still waiting for the node"
            except MissingError as error:
                what = f"the service {record['service_name']} was deleted at {title}"
                raise MissingError(what, hint=_ways_out(record), code=error.stable_code) from error
            else:
                live_at = live_at if deployment.state == state == "live" else now
                if deployment.state not in STATES or now - live_at > CONNECT_S:
                    raise _failure(session, record, deployment)
                state, text = deployment.state, f"{title} {STATES[deployment.state]}"
            if minutes := int(now - began) // 60:
                text += f" ({minutes} min so far)"
            if text != told:
                progress(told := text)
            poll_at, pause_s = time.monotonic() + pause_s, min(pause_s * POLL_GROWTH, host_of(session).poll_s_max)
        if now >= deadline:
            raise DeadlineError(
                f"{record['name']} did not connect within {wait_s:g} s",
                why=f"{title} {STATES[state]}",
                hint=f"it still joins if it starts within an hour; {_ways_out(record, 'keep waiting')}",
            )
        time.sleep(LOCAL_POLL_S)
    return record


def _current(client: Client, record: NodeService) -> NodeService:
    current = reread(client, record)
    if current is not None and current["state"] == "orphaned":  # another attempt may be replacing the member
        time.sleep(1)
        current = reread(client, record)
    if current is None or current["state"] == "orphaned":
        raise MissingError(f"{record['name']} was removed before it connected", hint=_ways_out(record))
    return current


def _ways_out(record: NodeService, again: str = "try again") -> str:
    return f"to {again}, run the same command; to delete the service, run `freecloud nodes remove {record['name']}`"


def _failure(session: Session, record: NodeService, deployment: Deployment) -> BuildFailed:
    name, title, hint = record["name"], session.provider.title, _ways_out(record)
    what, why = f"the deployment of {name} failed at {title}", PRIVATE_KEY.sub("[hidden]", plain(deployment.detail))
    if deployment.state == "suspended":
        what, hint = f"{title} has suspended the service of {name}", f"see your account's limits and billing; {hint}"
    elif deployment.state == "live":
        what, why = f"{name} runs at {title}, but did not connect", f"see `freecloud nodes why {name}`"
    try:
        log = _log_tail(session, record, is_build_first=deployment.state == "failed")
    except FreecloudError as error:
        log = (f"(the log is not available: {error.why or error.what})",)
    if any("was made by a newer version of freecloud" in line for line in log):
        newer = "pass a newer --image or --ref" if any(record["source"].values()) else "upgrade this copy of freecloud"
        why, hint = "its version of freecloud is older than the mesh's", f"{newer}; {hint}"
    elif deployment.state == "live" and log and not any("this is hosted node" in line for line in log):
        hint = f"check that the image is freecloud, and not older than the mesh's version; {hint}"
    failure = BuildFailed(what, why=why, hint=hint, code="service.failed")
    failure.log = log
    return failure


def _log_tail(session: Session, record: NodeService, *, is_build_first: bool) -> tuple[str, ...]:
    """Return the end of the build log, followed by the container's own output if it got as far as starting."""
    since_ms = int((time.time() - record["age_s"] - CONNECT_S - LOG_MARGIN_S) * 1000)
    host, service = host_of(session), service_of(record)
    entries = list(host.logs(service, since_ms, build=True)) if is_build_first else []
    try:
        entries += [entry for entry in host.logs(service, since_ms) if entry not in entries]
    except FreecloudError:
        if not entries:  # otherwise the build failed, and some providers then have no other log
            raise
    text = "\n".join(entry.text[:10_000] for entry in sorted(entries, key=lambda entry: entry.at_ms))
    lines = PRIVATE_KEY.sub("[hidden]", ESCAPES.sub("", text)).splitlines()
    return tuple(plain(line, LOG_LINE_CHARS) for line in lines if line.strip())[-LOG_LINES:]
