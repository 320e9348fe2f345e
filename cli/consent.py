"""The flag and the question for a release that would leave an app's data behind."""

from __future__ import annotations

import argparse
from collections.abc import Callable, Sequence
from typing import Any

from cli import output
from mesh.errors import FreecloudError, RefusedError

DETACHES_DATA = "app.detaches-data"


def add_detach_flag(parser: argparse.ArgumentParser) -> None:
    summary = "go ahead even if an app loses the use of a volume, a database or a bucket; nothing is deleted"
    parser.add_argument("--detach-data", action="store_true", help=summary)


def send_with_consent[T](
    options: argparse.Namespace, request: dict[str, Any], send: Callable[[dict[str, Any]], T]
) -> T:
    """Send a request that creates releases. If the node wants consent, ask on a terminal and send it again."""
    if getattr(options, "detach_data", False):
        return send(request | {"detach_data": True})
    try:
        return send(request)
    except FreecloudError as error:
        from cli.providers import prompts

        if error.stable_code != DETACHES_DATA or options.json or getattr(options, "yes", False):
            raise
        if not prompts.can_ask():
            raise
        output.warn(error.why)
        if not prompts.confirm("Go ahead without that data? It is not deleted.", default=False):
            raise RefusedError("nothing was changed", why="the answer was no") from error
    return send(request | {"detach_data": True})


def warn_of_detached(detached: Sequence[str]) -> None:
    """Print the part of a plan that needs consent."""
    for text in detached:
        output.warn(f"{text}; this needs --detach-data")
