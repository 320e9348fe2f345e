"""Checks that a published site opens without a login. No provider's API tells that."""

from __future__ import annotations

from urllib.parse import urlsplit

import httpx

from scheduler.providers.api import http_client

TIMEOUT_S = 10.0
LOGIN_HOSTS = ("app.netlify.com", "vercel.com")

SETTINGS = {
    "netlify": "set Project configuration > General > Visitor access > Project visibility to Public at Netlify, "
    "whose newer teams keep new projects private",
    "vercel": "turn off Deployment Protection for production in the project's settings at Vercel",
}


def visitor_problem(provider: str, url: str) -> str:
    """Request a site's front page once, without credentials. Return a warning, or "" if it needs no login."""
    try:
        with (
            http_client(url) as client,
            client.stream("GET", f"{url}/", headers={"User-Agent": "freecloud"}, timeout=TIMEOUT_S) as response,
        ):
            status, target = response.status_code, urlsplit(response.headers.get("location", "")).hostname
    except (httpx.HTTPError, ValueError) as error:
        return f"cannot check that visitors can open {url} ({type(error).__name__}); try it in a private browser window"
    if status in (401, 403):
        return f"visitors cannot open the site, which answers with status {status}; {SETTINGS[provider]}"
    if 300 <= status < 400 and target in LOGIN_HOSTS:
        return f"visitors cannot open the site, which sends them to a login at {target}; {SETTINGS[provider]}"
    return ""
