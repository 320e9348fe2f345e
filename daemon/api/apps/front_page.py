"""Requests the front page of a release that has become healthy, and explains an error in the response."""

from __future__ import annotations

import json
import re
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from urllib.parse import urljoin, urlsplit

import trio

from consensus.ledger.records import Assignment
from daemon.api.apps.app_logs import replica_tails
from daemon.api.apps.deploy_logs import SEARCHED_LINES, exception_line, readable
from daemon.api.services import Services
from mesh.http.remote_urls import is_local_host
from scheduler.ingress.probe import Page, request_page
from scheduler.ingress.routes import Target

ROUTE_S = 2.0
"""The wait for this node's routes to list a replica of the release."""

RESPONSE_S = 5.0
"""The time for the front page, including its redirects."""

REDIRECTS_MAX = 3
LOG_DELAY_S = 0.3
"""Some servers log an error only after they have sent the response."""

QUOTED_CHARACTERS_MAX = 200

_HOST_CHECKS = (
    (rb"DisallowedHost|Invalid HTTP_HOST|<h1>Bad Request \(400\)</h1>", "ALLOWED_HOSTS in Django's settings"),
    (rb"Blocked hosts?:", "config.hosts in Rails"),
    (rb"preview\.allowedHosts", "preview.allowedHosts in Vite's configuration"),
    (rb"server\.allowedHosts", "server.allowedHosts in Vite's configuration"),
    (rb"^Invalid host header", "allowed_hosts of Starlette's TrustedHostMiddleware"),
    (rb"^Invalid Host header", "devServer.allowedHosts in webpack's configuration"),
    (rb"Host \S+ is not trusted", "TRUSTED_HOSTS in Flask's configuration"),
    (rb"^Host not permitted", "permitted_hosts of Sinatra's host_authorization"),
)
"""The text with which a framework rejects a Host header, and the setting that lists the allowed ones."""


async def front_page_warning(services: Services, placed: Sequence[Assignment], urls: Sequence[str]) -> str:
    """Request the first URL from one of these replicas, and return a warning, or "" if all is well.

    No replica is started or woken for this. Without a running one, nothing is requested.
    """
    target = await _ready_target(services, placed) if urls and placed else None
    if target is None:
        return ""

    async def last_error() -> str:
        await trio.sleep(LOG_DELAY_S)
        own = [each for each in placed if each.replica_id == target.replica_id]
        return exception_line((await replica_tails(services, own, SEARCHED_LINES))[target.replica_id])

    request = partial(request_page, services.ingress, target)
    return await check_page(target.app, urls, request, last_error, has_proxy=bool(services.config.trusted_proxies))


async def _ready_target(services: Services, placed: Sequence[Assignment]) -> Target | None:
    wanted, deadline = {(each.replica_id, each.index) for each in placed}, trio.current_time() + ROUTE_S
    while (route := services.ingress.routes.apps.get(placed[0].app)) is not None:
        if ready := [target for target in route.ready if (target.replica_id, target.assignment_index) in wanted]:
            return min(ready, key=lambda target: not services.ingress.pool.is_local(target))
        if not await services.ingress.context.wait_rerouted(deadline):
            break
    return None


async def check_page(
    app: str,
    urls: Sequence[str],
    request: Callable[[str], Awaitable[Page]],
    last_error: Callable[[], Awaitable[str]],
    *,
    has_proxy: bool = False,
) -> str:
    """Request an app's first URL, follow its redirects within that URL, and return a warning or "".

    Args:
        last_error: Returns the last error in the replica's log, or "".
        has_proxy: Whether a reverse proxy is in front of the node, and may serve HTTPS.
    """
    url, deadline = urls[0], trio.current_time() + RESPONSE_S
    for _ in range(1 + REDIRECTS_MAX):
        page = None
        with trio.move_on_at(deadline):
            page = await request(url)
        if page is None:
            return f"{_quoted(url)} did not respond within {RESPONSE_S:g} s; see `freecloud apps logs {app}`"
        if not (location := _location(page, url)):
            cause = await _cause(app, url, page, last_error)
            return cause and f"{_quoted(url)} returns {page.head.status}; {cause}"
        if location == url and page.head.header(b"set-cookie") is None:
            cure = "if the app forces HTTPS, make it trust X-Forwarded-Proto (SECURE_PROXY_SSL_HEADER in Django)"
            return f"{_quoted(url)} redirects to itself; {cure}"
        if not location.startswith(urls[0]):
            return _https_warning(url, location, urls, has_proxy=has_proxy)
        url = location
    return ""


def _location(page: Page, url: str) -> str:
    """Return the absolute URL that a response redirects to, or "" if there is no valid one."""
    location = page.head.header(b"location")
    if location is None or not 300 <= page.head.status < 400:
        return ""
    try:
        return urljoin(url, location.decode(errors="replace"))
    except ValueError:
        return ""


def _https_warning(url: str, location: str, urls: Sequence[str], *, has_proxy: bool) -> str:
    """Warn about a redirect to HTTPS on the same host, unless the mesh or a proxy serves that."""
    source, wanted = urlsplit(url), urlsplit(location)
    if (source.scheme, wanted.scheme) != ("http", "https") or wanted.hostname != source.hostname:
        return ""
    is_served = any(each.startswith(f"https://{wanted.netloc.removesuffix(':443')}/") for each in urls)
    if is_served or (has_proxy and not is_local_host(source.hostname or "")):
        return ""
    return (
        f"{_quoted(url)} redirects to {_quoted(location)}, but the mesh serves no HTTPS there; turn the redirect off "
        "(SECURE_SSL_REDIRECT in Django, force_ssl in Rails), or give the app a domain and start the node with --https"
    )


async def _cause(app: str, url: str, page: Page, last_error: Callable[[], Awaitable[str]]) -> str:
    """Return the likely cause of an error. Return "" for a status that a working app may have, such as 401 or 404."""
    status, host, logs = page.head.status, urlsplit(url).hostname, f"`freecloud apps logs {app}`"
    if status in (400, 403):
        for pattern, setting in _HOST_CHECKS:
            if re.search(pattern, page.body):
                return f"add {host!r} to {setting}"
    if status == 400:
        return f"if the app checks the Host header, add {host!r} to its list (ALLOWED_HOSTS in Django); see {logs}"
    if status < 500:
        return ""
    if error := await last_error():
        return f"the last error in {logs} is: {error}"
    if title := _ingress_title(page):
        return f"{title}; see {logs}"
    if b"<h1>Server Error (500)</h1>" in page.body:
        return f"with DEBUG off, Django writes the error to {logs} only if LOGGING has a console handler"
    return f"see {logs}"


def _ingress_title(page: Page) -> str:
    """Return the title of an error that the ingress itself reported, or ""."""
    try:
        problem = json.loads(page.body)
    except (ValueError, RecursionError):
        return ""
    is_own = isinstance(problem, dict) and str(problem.get("code")).startswith("ingress.")
    return _quoted(str(problem.get("title"))) if is_own else ""


def _quoted(text: str) -> str:
    return readable(text, QUOTED_CHARACTERS_MAX)
