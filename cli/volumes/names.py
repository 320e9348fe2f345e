"""Reads the names of apps and volumes in arguments, and builds the API's paths from them."""

from __future__ import annotations

from daemon.client import segment
from mesh.errors import UsageError


def split_name(text: str) -> tuple[str, str | None]:
    """Split APP or APP/NAME."""
    app, slash, name = text.partition("/")
    if not app or (slash and not name) or "/" in name:
        raise UsageError(f"invalid volume {text!r}", hint="use APP or APP/NAME; see `freecloud volumes list`")
    return app, name or None


def whole_app(text: str) -> str:
    """Return the app for a command that applies to all of its volumes."""
    app, name = split_name(text)
    if name is not None:
        raise UsageError("this command applies to all volumes of an app", hint=f"give only {app}")
    return app


def path_of(app: str, rest: str = "") -> str:
    return f"/v1/volumes/{segment(app)}{'/' * bool(rest)}{rest}"
