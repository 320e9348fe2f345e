"""The settings that the API client takes from its process's environment, unless the caller gives them."""

from __future__ import annotations

import os
import re
import sys
from pathlib import Path

from freecloud._shared.text_files import decode_text
from freecloud.errors import UsageError

TOKEN_FILE_BYTES_MAX = 64 * 1024


def node(given: str | None, given_home: str | Path | None) -> str | None:
    """Return a remote node's URL, or None for the local daemon. An empty argument must not select another node."""
    if "" in (given, given_home):
        raise UsageError(f"{'node' if given == '' else 'home'} is empty", hint="pass None for the default")
    return given or (None if given_home else os.environ.get("FREECLOUD_NODE"))


def token(given: str | None) -> str | None:
    text = os.environ.get("FREECLOUD_TOKEN", "") if given is None else given
    if given is None and not text and (path := os.environ.get("FREECLOUD_TOKEN_FILE")):
        try:
            with Path(path).open("rb") as file:
                text = decode_text(file.read(TOKEN_FILE_BYTES_MAX))
        except (OSError, ValueError) as error:
            raise UsageError(f"cannot read {path}", why=getattr(error, "strerror", None) or str(error)) from error
    return text.removeprefix("\ufeff").strip() or None


def home(given: str | Path | None) -> Path:
    default = Path(os.environ.get("XDG_DATA_HOME") or "~/.local/share", "freecloud")
    return Path(given or os.environ.get("FREECLOUD_HOME") or default).expanduser()


def traceparent() -> str:
    """Return the context of the program's current OpenTelemetry span, or else the one in TRACEPARENT, or ""."""
    trace = sys.modules.get("opentelemetry.trace")
    if trace is not None and (span := trace.get_current_span().get_span_context()).is_valid:
        return f"00-{span.trace_id:032x}-{span.span_id:016x}-{span.trace_flags:02x}"
    inherited = os.environ.get("TRACEPARENT", "").strip()
    return inherited if re.fullmatch("[0-9a-f-]{55}", inherited) else ""
