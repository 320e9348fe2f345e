"""Hides the parts of an app's settings that look secret, wherever a setting is shown. No I/O."""

from __future__ import annotations

import re
from collections.abc import Mapping

from mesh.errors import UsageError

HIDDEN = "(hidden)"
"""Stands for a secret value. A release cannot get a setting that contains it; see `refuse_masked`."""

_SECRET_NAME = re.compile(
    r"(PASS|PWD|SECRET|TOKEN|KEYS?(?![A-Z])|CREDENTIAL|DSN|DATABASE_UR[IL]|SALT|PEPPER|WEBHOOK|(?<![A-Z])(PW|PAT|AUTH)$)"
    r"(?!.*[_-]FILE$)",
    re.IGNORECASE,
)
_ADDRESS_NAME = re.compile(r"DSN|DATABASE_UR[IL]", re.IGNORECASE)
_ADDRESS = re.compile(r"[a-z][\w+.:-]{0,40}://|(sqlite|file):", re.IGNORECASE)
_SWITCH = re.compile(r"true|false|yes|no|on|off|[01]|", re.IGNORECASE)

_URL_SECRET = re.compile(r"""(://[^/\s:]{0,200}:|https?://(?=[^/\s:@]++@))(?!\d{1,5}/)((?:(?!://)[^\s"'])+)@""")
"""A URL's password, which may have an unescaped @ or /, or the token that an HTTP URL has in place of a user."""

_UNNAMED_SECRET = re.compile(
    r"""(\bBearer |(?i:authorization): Basic |\b(?:mysql|mariadb)[^;&|\n]{0,200}? -p)[^\s"'$\\]+"""
)
"""The credential of an Authorization header, or the password of a MySQL client."""

_QUOTES = "\\\"'"
_VALUE = re.compile(
    r"""(?!\\?["']?\$)(?:\\"(?:[^"\\]|\\[^"])*+\\"|"(?:[^"\\]|\\.)*+"|'[^']*+'|(?:[^\s;&"'\\]|\\[^"])++)"""
)
"""A word or a quoted string, also inside JSON, unless it starts with a reference such as $TOKEN."""

_NAME = re.compile(
    r"""(?<![\w.-])(?:(?P<flag>--?[a-z][\w.-]{0,99}+) ++(?!-)|(?P<name>[\w.-]{1,100}+)=|"(?P<key>\w{1,100})": ?)"""
)
"""`--password `, `PASSWORD=` or `"PASSWORD": `, in a command, a query, a connection string or JSON."""

_WITH_VALUES = re.compile(r"env\..*|command|build|release_command|entrypoint|health\.command|cron|processes|dockerfile")
"""The settings that hold free text. Others, such as `http.password`, only name a secret."""

_MASKED = re.compile(r"(?:^|[:=/] ?|-\w+ | -p|Bearer |Basic )\(hidden\)")


def is_secret_name(name: str) -> bool:
    """Return whether a variable's name suggests a password."""
    return bool(_SECRET_NAME.search(name))


def masked_setting(key: str, value: str) -> str:
    """Return a setting's value for display: `HIDDEN` for a secret variable, and otherwise without its secret parts."""
    if not _WITH_VALUES.fullmatch(key):
        return value
    if key.startswith("env.") and _is_secret(key.removeprefix("env."), value):
        return HIDDEN
    return masked_text(value)


def masked_text(text: str) -> str:
    """Hide the passwords of URLs, and the values after names that look secret. A reference such as $TOKEN stays."""
    text = _URL_SECRET.sub(lambda url: url[0] if url[2].startswith("$") else f"{url[1]}{HIDDEN}@", text)
    text = _UNNAMED_SECRET.sub(rf"\1{HIDDEN}", text)
    parts, end = [], 0
    for found in _NAME.finditer(text):
        name = found["flag"] or found["name"] or found["key"]
        start = text[found.end() : found.end() + 50]  # reading each value to its end could take quadratic time
        if found.start() < end or not _is_secret(name, start.lstrip(_QUOTES)):
            continue
        if (value := _VALUE.match(text, found.end())) and _is_secret(name, value[0].strip(_QUOTES)):
            parts += [text[end : value.start()], HIDDEN]
            end = value.end()
    return "".join(parts) + text[end:]


def is_masked(value: str) -> bool:
    """Check whether a value seems to be a copy of one that was shown masked."""
    return bool(_MASKED.search(value))


def refuse_masked(values: Mapping[str, str]) -> None:
    """Raise UsageError for a new value that would replace a real secret with its mask."""
    if masked := [name for name, value in values.items() if is_masked(value)]:
        why = f"its value contains {HIDDEN}, which stands for a secret that is not shown"
        raise UsageError(f"cannot set {masked[0]}", why=why, hint="give the whole value, or leave the setting out")


def _is_secret(name: str, value: str) -> bool:
    """Check whether a whole value is secret. Of a database's URL, only the password is."""
    if _ADDRESS.match(value):
        name = _ADDRESS_NAME.sub("", name)
    return is_secret_name(name) and not _SWITCH.fullmatch(value)
