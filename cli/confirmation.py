"""The optional question before a command destroys something. It is off by default, so that scripts keep working."""

from __future__ import annotations

import argparse
import os

from mesh.errors import RefusedError, UsageError

VARIABLE = "FREECLOUD_CONFIRM"


def add_flags(parser: argparse.ArgumentParser, when: str) -> None:
    parser.add_argument("--confirm", action="store_true", help=f"ask before {when} (env: {VARIABLE}=1)")
    parser.add_argument("-y", "--yes", action="store_true", help=f"do not ask, despite --confirm or {VARIABLE}")


def is_wanted(options: argparse.Namespace) -> bool:
    """Return whether to ask. Raises UsageError for a mistyped variable, which must not turn the question off."""
    if options.yes or options.confirm:
        return not options.yes
    value = os.environ.get(VARIABLE, "").strip().lower()
    if value in ("", "0", "false", "no", "off"):
        return False
    if value not in ("1", "true", "yes", "on"):
        raise UsageError(f"invalid {VARIABLE} {value!r}", hint="use 1 or 0")
    return True


def require(question: str) -> None:
    """Raise RefusedError unless the user answers yes at a terminal."""
    from cli.providers import prompts

    if not prompts.can_ask():
        why = f"--confirm or {VARIABLE} is set, and stdin is not a terminal"
        raise RefusedError("nothing was changed", why=why, hint="pass --yes to go ahead")
    if not prompts.confirm(question, default=False):
        raise RefusedError("nothing was changed", why="the answer was no")
