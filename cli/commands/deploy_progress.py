"""Prints the progress and the outcome of a rollout, as the node streams them."""

from __future__ import annotations

import argparse
import os
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

from cli import output
from cli.commands.app_ports import print_published
from cli.commands.app_urls import loopback_warning, usable_urls
from cli.commands.app_uses import how_to_reach
from cli.consent import send_with_consent
from daemon.base.escaping import one_line
from daemon.client import Client
from mesh.errors import FailedError, FreecloudError, MissingError

if TYPE_CHECKING:
    from daemon.documents.apps import DeployLine

OUTPUT_LINES_KEPT = 200
CANCEL_S = 5.0


def add_page_check_flag(parser: argparse.ArgumentParser) -> None:
    summary = "keep the new release even if its front page fails, where that of the running one works"
    parser.add_argument("--no-page-check", action="store_true", help=summary)


def with_page_check(options: argparse.Namespace, request: dict[str, Any]) -> dict[str, Any]:
    """Add `--no-page-check` to a request, if it was given."""
    return request | {"no_page_check": True} if getattr(options, "no_page_check", False) else request


@contextmanager
def cancelled_by_interrupt(client: Client) -> Iterator[dict[str, str]]:
    """Provide the header that names a deploy's job, and cancel that job at Ctrl-C.

    A deploy continues if this process merely ends or loses its connection.
    """
    job_id = os.urandom(6).hex()
    try:
        yield {"Freecloud-Job": job_id}
    except KeyboardInterrupt:
        try:
            with suppress(MissingError):  # it has ended, or will not start
                client.call("DELETE", f"/v1/jobs/{job_id}", timeout=CANCEL_S)
        except FreecloudError as error:
            output.warn(f"the deploy may continue, because it could not be cancelled: {error}")
        raise


def follow_rollout(options: argparse.Namespace, client: Client, path: str, request: dict[str, Any]) -> int:
    """Send a request that creates a release, follow its rollout, and return the exit code."""
    return send_with_consent(options, request, lambda body: _follow_rollout(options, client, path, body))


def _follow_rollout(options: argparse.Namespace, client: Client, path: str, request: dict[str, Any]) -> int:
    progress = output.Progress()
    event: DeployLine
    final: DeployLine | None = None
    shown = ""
    streamed: deque[str] = deque(maxlen=OUTPUT_LINES_KEPT)
    with cancelled_by_interrupt(client) as headers:
        try:
            for event in client.lines("POST", path, body=with_page_check(options, request), headers=headers):
                final = event
                if event["urls"]:
                    _adapt_urls(options, event)
                if options.json:
                    output.result(event)
                    continue
                is_news = event["outcome"] is None and event["text"] != shown
                if is_news:
                    shown = event["text"]
                    progress.show(shown)
                if lines := event["output"]:
                    streamed.extend(lines)
                    progress.end()
                    output.block("\n".join(f"  {one_line(line)}" for line in lines))
                    if event["outcome"] is None:
                        progress.show(shown)
        finally:
            progress.end()
    if final is None:
        raise FailedError("the daemon did not report the result of the deploy", hint="see `freecloud apps list`")
    if not options.json:
        _report(final, streamed, usable_urls(options, final["urls"]))
        for warning in final["warnings"]:  # those of earlier lines are repeated here, or resolved
            output.warn(warning)
    return 0 if final["outcome"] in ("healthy", "stopped") else 1


def _adapt_urls(options: argparse.Namespace, event: DeployLine) -> None:
    """Keep the URLs that work from this machine. If none does, keep them all, and add a warning."""
    if warning := loopback_warning(options, event["urls"]):
        event["warnings"] = event["debts"] = [*event["debts"], warning]
    event["urls"] = usable_urls(options, event["urls"]) or event["urls"]


def unseen_lines(log: list[tuple[str, str]], streamed: Sequence[str]) -> list[tuple[str, str]]:
    """Remove the end of the streamed output from a log's (time, line) pairs, matching backwards from its last line."""
    pending, kept = list(streamed), []
    for at, line in reversed(log):
        if pending and line == pending[-1]:
            pending.pop()
        else:
            kept.append((at, line))
    return kept[::-1]


def _report(final: DeployLine, streamed: Sequence[str], urls: Sequence[str]) -> None:
    """Print the outcome: the app's URLs, or the cause of the failure and then the log lines not shown yet."""
    if final["outcome"] == "stopped":
        output.line(final["text"])
        return
    if final["outcome"] != "healthy":
        output.note(f"freecloud: {final['text']}")
        times = final["log_at"] or [""] * len(final["log"])
        for at, log_line in unseen_lines(list(zip(times, final["log"], strict=True)), streamed):
            output.note(f"  | {at[11:19]}{' ' * bool(at)}{log_line}", as_is=True)
        return
    output.line(f"{final['app']} release {final['release']} is running")
    for url in urls:
        output.line(f"  {url}")
    if published := final.get("published"):
        print_published(final["app"], published)
    if address := final.get("service"):
        output.note(how_to_reach(final["app"], address))
    elif not final["urls"]:
        output.note(f"it has no URL; see its output with `freecloud apps logs {final['app']}`")
    elif any(url.endswith(f"/apps/{final['app']}/") for url in urls):
        is_first = urls[0].endswith(f"/apps/{final['app']}/")
        advice = "use relative links, or give the app a domain" if is_first else "prefer the first URL"
        output.note(f"under /apps/{final['app']}/, links that start with / break; {advice}")
    if access := final.get("access"):
        output.note(access)
    if survival := final.get("survival"):
        output.note(survival["summary"] + f"; see `freecloud apps why {final['app']}`" * bool(survival["obstacles"]))
