"""Cleans up and validates a provider's API token that a user pasted or saved in a file."""

from __future__ import annotations

import re

from mesh.errors import UsageError
from scheduler.providers.catalog import PROVIDERS

TOKEN_CHARS_MAX = 8192

PADDING = " \t\r\n\"'`\u00a0\u200b\ufeff\u2018\u2019\u201c\u201d"
SCHEME = re.compile(r"(authorization:\s*)?(bearer\s+)?(?P<fly>flyv1\s+)?", re.IGNORECASE)

PREFIXES = {"rnd_": "render", "fm2_": "fly", "fm1r_": "fly", "fm1a_": "fly", "vcp_": "vercel", "nfp_": "netlify"}


def clean_token(provider: str, text: str) -> str:
    """Remove quotes, surrounding spaces, a byte order mark and "Bearer". Errors never quote the token.

    Raises:
        UsageError: The text is no token, or it is another service's and must not be sent to this provider.
    """
    title = PROVIDERS[provider].title
    what, hint = f"invalid {title} token", f"create one at {PROVIDERS[provider].token_page}"
    text = text.strip(PADDING)
    scheme = SCHEME.match(text)
    assert scheme is not None, "every part of the pattern is optional"
    token = text[scheme.end() :].strip(PADDING)
    if not token:
        raise UsageError(what, why="it is empty", hint=hint)
    if len(token) > TOKEN_CHARS_MAX:
        raise UsageError(what, why=f"it is longer than {TOKEN_CHARS_MAX} characters", hint=hint)
    if not re.fullmatch(r"[!-~]+", token):
        raise UsageError(what, why="it has spaces, line breaks or non-ASCII characters", hint="copy the token again")
    if token.startswith("fct_"):
        raise UsageError(what, why="it is a freecloud API token", hint=hint)
    owner = "fly" if scheme["fly"] else next((name for start, name in PREFIXES.items() if token.startswith(start)), "")
    if owner not in ("", provider):
        raise UsageError(what, why=f"it is a {PROVIDERS[owner].title} token", hint=hint)
    return f"FlyV1 {token}" if owner == "fly" else token
