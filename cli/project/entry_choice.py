"""The `--entry` flag, and the question that takes its place on a terminal."""

from __future__ import annotations

import argparse
from collections.abc import Callable
from typing import TYPE_CHECKING

from cli import output
from mesh.errors import UsageError

if TYPE_CHECKING:
    from daemon.apps.detection.container_app import Source


def add_entry_flag(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--entry", metavar="PATH", help="the project's folder or script to start, if it has several")


def chosen_source(options: argparse.Namespace, source: Source) -> Source:
    """Return the source that `--entry` chooses, or else this one."""
    if options.entry is None:
        return source
    if not options.entry:
        raise UsageError("--entry is empty", hint="give a value, or omit it")
    if options.dockerfile is not None:
        raise UsageError("--dockerfile cannot be used with --entry", why="each of them says what to deploy")
    return source._replace(kind="app", dockerfile="", entry=options.entry)


def with_entry[T](options: argparse.Namespace, detect: Callable[[], T]) -> T:
    """Detect the app. If it has several entry points, ask for one, store it in `options.entry`, and detect again."""
    from daemon.apps.detection.entry_points import SeveralEntries

    for _ in ("folder", "file"):
        try:
            return detect()
        except SeveralEntries as error:
            from cli.providers import prompts

            if options.json or not prompts.can_ask():
                raise
            output.note("the project can be started in several ways:")
            options.entry = prompts.choose("Which one is the app?", error.choices)
    return detect()
