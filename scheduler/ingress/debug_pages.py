"""Keeps apps' debug pages and debuggers from outside visitors, because they show code, settings and passwords. No I/O.

Error responses are held back and searched for all marks, as is the response at the path of Werkzeug's console, which
many apps use for a page of their own. Ordinary pages are searched as they pass, for debug toolbars and PHP's errors.
Requests that only a debugger answers never reach the app.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Container, Iterable
from typing import TYPE_CHECKING
from urllib.parse import unquote_to_bytes

from mesh.http.messages import Framing, Headers, RequestHead, ResponseHead, tokens_of
from scheduler.ingress.routes import Target

if TYPE_CHECKING:
    from scheduler.ingress.debug_marks import BodySearch

logger = logging.getLogger(__name__)

OWN_BYTES = 64 * 1024
SHARED_BYTES_MAX = 8 << 20
"""Each response may be held up to `OWN_BYTES`, and beyond that all of them share this much."""

DEBUG_PAGE = "debug-page"
CONSOLE, TOOL = "console", "tool"

_PATHS = re.compile(
    rb"/+(?:(?P<console>console(?:#|$))|(?:\w+\.php/+)?(?:_profiler|_wdt|_ignition|_debugbar|_debug_toolbar|__debug__"
    rb"|__better_errors|__web_console|rails/+info/+(?:routes|properties|notes))\b)"
)
_DEBUGGER_QUERY = re.compile(rb"__debugger__|%(?:5[fF]|6[2457]|7[25])")
"""Werkzeug's parameter, or an escape of one of its letters."""

_NO_TEXT = (b"image/", b"audio/", b"video/", b"font/", b"text/event-stream", b"application/grpc")
_HTML = (b"text/html", b"application/xhtml")
_VALIDATORS, _FILE_HEADERS = (b"etag", b"last-modified"), (b"accept-ranges", b"content-disposition")
_DEBUG_HEADERS = (b"x-debug-exception", b"x-debug-exception-file")  # Symfony's, also in a response to HEAD
_KEPT_HEADERS = (b"access-control-", b"allow", b"retry-after", b"strict-transport-security", b"www-authenticate")


def debugger_request(request: RequestHead, prefix: bytes) -> str:
    """Return `TOOL` if only a debugger answers this request, `CONSOLE` if one may, and otherwise ""."""
    query, path = request.query, request.path
    if query and _DEBUGGER_QUERY.search(query) and re.search(rb"(^|&)__debugger__=", unquote_to_bytes(query)):
        return TOOL
    if prefix:
        path = path.removeprefix(prefix)
    if (found := _PATHS.match(unquote_to_bytes(path) if 0x25 in path else path)) is None:  # 0x25 is "%"
        return ""
    return CONSOLE if found["console"] else TOOL


def may_be_debug_page(head: ResponseHead, *, is_ordinary: bool) -> bool:
    """Check whether a response needs a search. An ordinary one does if a program wrote it, as HTML or in PHP."""
    kind = (head.header(b"content-type") or b"").lower()
    if kind.startswith(_NO_TEXT):
        return False
    if not is_ordinary:
        return True
    if head.framing is Framing.NONE:
        return False
    if kind and not kind.startswith(_HTML) and not (head.header(b"x-powered-by") or b"").startswith(b"PHP"):
        return False
    names = {name for name, _ in head.headers}
    is_file = not (names.isdisjoint(_VALIDATORS) or names.isdisjoint(_FILE_HEADERS))
    return not is_file


class DebugPages:
    """The debug pages that one ingress has withheld, and the memory that its searches hold."""

    def __init__(self) -> None:
        self.shared_bytes = 0
        self._last: dict[str, tuple[Target, str]] = {}

    def note(self, target: Target, framework: str) -> None:
        if not target.app:  # a trusted node, which a gateway asked
            return
        if target.app not in self._last:
            logger.warning("app %s serves debug pages, which outside visitors do not get", target.app)
        self._last[target.app] = target, framework

    def keep_only(self, targets: Container[Target]) -> None:
        """Forget the pages of replicas that are gone, because the next release may have none."""
        self._last = {app: last for app, last in self._last.items() if last[0] in targets}

    def conditions(self) -> list[str]:
        """Return "debug-page:APP:FRAMEWORK", for the gossip record, for each app whose page was withheld."""
        return [f"{DEBUG_PAGE}:{app}:{framework}" for app, (_, framework) in sorted(self._last.items())]


def debug_page_warnings(conditions: Iterable[str], apps: Container[str]) -> list[str]:
    """Return a warning for each of these apps that a node's condition names."""
    named = (each.split(":") for each in conditions if each.startswith(f"{DEBUG_PAGE}:"))
    found = {parts[1]: parts[2] for parts in named if len(parts) == 3 and parts[1] in apps}
    return [f"{app}: outside visitors got a plain error in place of {_advice(found[app])}" for app in sorted(found)]


def _advice(key: str) -> str:
    from scheduler.ingress.debug_marks import FRAMEWORKS

    framework = FRAMEWORKS.get(key, FRAMEWORKS["trace"])  # a newer node may know more of them
    return f"a debug page ({framework.name}); {framework.cure}"


class DebugScreen:
    """Searches one response for a debug page; see `mesh.http.relay.Screen`."""

    def __init__(self, pages: DebugPages, head: ResponseHead, *, withholds: bool, is_ordinary: bool) -> None:
        self._pages = pages
        self._head = head
        self._search: BodySearch | None = None
        self._held_bytes = 0
        self._is_unreadable = False
        self.withholds = withholds
        self.is_ordinary = is_ordinary
        self.framework = ""
        """The key in `FRAMEWORKS`, once the response is known to be a debug page."""

    def objection(self, data: bytes) -> str:
        from scheduler.ingress.debug_marks import BodySearch, Unreadable

        head = self._head
        if any(name in _DEBUG_HEADERS for name, _ in head.headers):
            self.framework = "php"
        elif data and not self._is_unreadable:
            try:
                if self._search is None:
                    encodings = tokens_of(head.headers, b"content-encoding")
                    self._search = BodySearch(head.status, encodings, is_ordinary=self.is_ordinary)
                self.framework = self._search.feed(data)
            except Unreadable as error:
                if not self.is_ordinary:
                    return f"cannot check the error page: {error}"
                self._is_unreadable = True  # a working page must not fail because of its encoding
        return _advice(self.framework) if self.framework else ""

    def hold(self, size_bytes: int) -> bool:
        self._pages.shared_bytes += max(OWN_BYTES, size_bytes) - max(OWN_BYTES, self._held_bytes)
        self._held_bytes = size_bytes
        return size_bytes <= OWN_BYTES or self._pages.shared_bytes <= SHARED_BYTES_MAX

    def kept_headers(self) -> Headers:
        """Return the app's headers that the client needs to handle the status, for the page that replaces the app's."""
        return [(name, value) for name, value in self._head.headers if name.startswith(_KEPT_HEADERS)]
