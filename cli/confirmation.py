"""The questions before a command destroys something. Most are optional, so that scripts keep working."""

from __future__ import annotations

import argparse
import os
from collections.abc import Sequence

from cli import output
from mesh.errors import RefusedError, UsageError

VARIABLE = "FREECLOUD_CONFIRM"


def add_flags(parser: argparse.ArgumentParser, when: str, yes_help: str = "") -> None:
    parser.add_argument("--confirm", action="store_true", help=f"ask before {when} (env: {VARIABLE}=1)")
    yes_help = yes_help or f"do not ask, despite --confirm or {VARIABLE}"
    parser.add_argument("-y", "--yes", action="store_true", help=yes_help)


def add_terminal_flags(parser: argparse.ArgumentParser) -> None:
    """Add the flags of a command that always asks on a terminal; see `is_due`."""
    parser.add_argument("--confirm", action="store_true", help=f"without a terminal, refuse (env: {VARIABLE}=1)")
    parser.add_argument("-y", "--yes", action="store_true", help="do not ask")


def is_due(options: argparse.Namespace) -> bool:
    """Return whether to ask: on a terminal unless `--yes` is given, and elsewhere only if that is turned on."""
    from cli.providers import prompts

    return is_wanted(options) or (not options.yes and prompts.can_ask())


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


def require_for_loss(action: str, losses: Sequence[str], question: str) -> None:
    """Ask before data is lost. Without a terminal, raise UsageError with the losses."""
    from cli.providers import prompts

    if not prompts.can_ask():
        raise UsageError(f"{action} needs confirmation", why="; ".join(losses), hint="add --yes")
    for loss in losses:
        output.note(loss)
    if not prompts.confirm(question, default=False):
        raise RefusedError("nothing was changed", why="the answer was no")
