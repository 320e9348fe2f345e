"""The flag `--app`, which limits a user or a token to some apps."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING

from cli.options import about

if TYPE_CHECKING:
    from daemon.documents.accounts import User
    from daemon.documents.credentials import Token


def add_app_limit(parser: argparse.ArgumentParser) -> None:
    text = "instead of a scope, allow only deploying and managing this app (repeatable)"
    about(parser, "--app", "app", action="append", metavar="NAME", help=text)


def app_limit(apps: list[str]) -> dict[str, object]:
    """Return the request's field for these apps. A node of the previous release knows only `app`."""
    return {"app": apps[0]} if len(apps) == 1 else {"apps": apps}


def app_limit_text(holder: User | Token) -> str:
    """Describe the limit for a table; "" if there is none."""
    if "app" not in holder:
        return ""
    return ", ".join(f"app {name}" for name in holder.get("apps", [holder["app"]]))
