"""Reads the URL, token and headers of a telemetry endpoint without putting secrets on the command line.

Errors quote no input.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Sequence
from typing import TypedDict
from urllib.parse import parse_qsl, urlsplit

from cli import output
from cli.providers.prompts import ask_secret
from mesh.errors import UsageError
from mesh.text_files import text_of

INPUT_BYTES_MAX = 64 * 1024

FIELD = re.compile(r"([A-Za-z][A-Za-z0-9_.-]*)\s*(?::(?!//)|=(?!=|$))\s*(.*)")
"""`Name: value` or `Name=value`. Neither a URL nor a Base64 token with its padding matches."""

PUBLIC_PARAMETERS = ("db", "rp", "org", "orgID", "bucket", "precision", "pipeline")


class TargetFields(TypedDict):
    url: str
    token: str
    headers: dict[str, str]


def read_target(kind: str, url: str | None, wants_token: bool, header_names: Sequence[str]) -> TargetFields:
    """Prompt for what the flags name or, without a terminal, read it from stdin."""
    if not all(re.fullmatch(r"[A-Za-z][A-Za-z0-9_.-]*", name) for name in header_names):
        raise UsageError("--header takes only the header's name", hint="its value is read from a prompt or stdin")
    if url is not None and has_secret(kind, url):
        output.warn(
            "this URL seems to hold a secret, which stays in your shell's history and shows in process lists; "
            "omit --url to be asked for it instead"
        )
    if not sys.stdin.isatty():
        is_needed = url is None or wants_token or header_names
        return parse_target(_read_stdin() if is_needed else "", url, wants_token, header_names)
    target: TargetFields = {"url": _ask("URL") if url is None else _unquoted(url), "token": "", "headers": {}}
    if wants_token:
        target["token"] = _ask("Token")
    elif url is None and kind in ("otlp", "influx", "elastic"):
        target["token"] = _unquoted(ask_secret("Token (hidden; press Enter for none):"))
    target["headers"] = {name: _ask(f"Value of {name}") for name in header_names}
    return target


def parse_target(text: str, url: str | None, wants_token: bool, header_names: Sequence[str]) -> TargetFields:
    """Parse a URL, `token: VALUE` and `Header-Name: VALUE` lines. Other lines are the values that the flags name."""
    fields: dict[str, tuple[str, str]] = {} if url is None else {"url": ("url", _unquoted(url))}
    wanted = ["url", *["token"] * wants_token, *header_names]
    lines = [(number, _unquoted(line)) for number, line in enumerate(text.splitlines(), 1)]
    lines = [(number, line) for number, line in lines if line and not line.startswith("#")]
    bare: list[tuple[int, str]] = []
    missing = [name.lower() for name in wanted if name.lower() not in fields]
    for number, line in lines:
        match = FIELD.fullmatch(line)
        # With one line for each flag, `user:password` is a value and not a header.
        if match is None or (len(lines) == len(missing) and match[1].lower() not in (*missing, "url", "token")):
            bare.append((number, line))
        elif match[1].lower() in fields:
            raise UsageError(f"line {number} of stdin sets a value for the second time")
        else:
            fields[match[1].lower()] = match[1], _unquoted(match[2])
    for name in wanted:
        if name.lower() not in fields and bare:
            fields[name.lower()] = name, bare.pop(0)[1]
        if not fields.get(name.lower(), ("", ""))[1]:
            what = {"url": "the URL", "token": "the token"}.get(name, f"the value of {name}")
            raise UsageError(f"{what} is missing", hint="pipe it to stdin, or run the command in a terminal")
    if bare:
        hint = "after the URL, write `token: VALUE` or `Header-Name: VALUE`"
        raise UsageError(f"cannot understand line {bare[0][0]} of stdin", hint=hint)
    return {"url": fields.pop("url")[1], "token": fields.pop("token", ("", ""))[1], "headers": dict(fields.values())}


def has_secret(kind: str, url: str) -> bool:
    """Guess whether a URL holds a password, a token in its query, or a path that is itself the credential."""
    try:
        parts = urlsplit(url)
    except ValueError:
        return "@" in url
    if "@" in parts.netloc or any(name not in PUBLIC_PARAMETERS for name, _ in parse_qsl(parts.query)):
        return True
    return kind == "slack" or any(len(part) >= 20 and re.search(r"\d", part) for part in parts.path.split("/"))


def _ask(subject: str) -> str:
    if not (answer := _unquoted(ask_secret(f"{subject} (hidden):"))):
        raise UsageError("cancelled", why="the answer is empty")
    return answer


def _read_stdin() -> str:
    content = sys.stdin.buffer.read(INPUT_BYTES_MAX + 1)
    if len(content) > INPUT_BYTES_MAX:
        raise UsageError("the input is too large", why=f"stdin has more than {INPUT_BYTES_MAX >> 10} KiB")
    return text_of(content, "stdin")


def _unquoted(text: str) -> str:
    text = text.strip()
    is_quoted = len(text) > 1 and text[0] + text[-1] in ('""', "''", "<>", "\u201c\u201d", "\u2018\u2019")
    return text[1:-1].strip() if is_quoted else text
