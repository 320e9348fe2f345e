"""Recognizes development servers, whose pages the ingress passes on, and debug toolbars, whose pages it withholds."""

from __future__ import annotations

import re
from collections.abc import Iterable

from scheduler.ingress.probe import Page

_SOURCE = "lets visitors read the app's source"
_BUILD = "build the app, and start what the build writes"

_MARKS = (
    (
        rb'\bid="(?:djDebug|sfwdt\w+)"|\bnew PhpDebugBar\.DebugBar\(',
        "a debug toolbar, so outside visitors get an error in place of its pages",
        "set DEBUG to False in Django, APP_ENV=prod in Symfony, or APP_DEBUG=false in Laravel",
    ),
    (
        rb"""<script[^>]{0,99} src=["'][^"']{0,99}/@vite/client["']|\bimport\(?\s?["']/@fs/|`server\.allowedHosts`""",
        f"Vite's development server, which {_SOURCE}",
        _BUILD,
    ),
    (
        rb'"buildId":"development"|"/_next/static/(?:development/|chunks/(?:webpack\.js|[^"]{0,99}hmr-client))',
        f"the development server of Next.js, which {_SOURCE}",
        "run `next build` as the build and `next start` as the command",
    ),
    (
        rb"""src=["'](?:/static/js/bundle\.js|/webpack-dev-server\.js)["']""",
        f"webpack's development server, which {_SOURCE}",
        _BUILD,
    ),
)
"""What such a response contains, what it is, and how to turn it off."""


def development_warning(app: str, pages: Iterable[Page]) -> str:
    """Return a warning if one of an app's responses comes from one of them, or ""."""
    bodies = [page.body for page in pages]
    for mark, what, cure in _MARKS:
        if any(re.search(mark, body) for body in bodies):
            return f"{app} serves {what}; {cure}"
    return ""
