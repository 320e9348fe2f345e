"""The self-reloading 503 page that a browser gets while a sleeping app or its node is still starting."""

from __future__ import annotations

from mesh.http.messages import Headers, RequestHead

RETRY_AFTER_S = 5

HEADERS: Headers = (
    (b"content-type", b"text/html; charset=utf-8"),
    (b"content-security-policy", b"default-src 'none'; style-src 'unsafe-inline'"),
    (b"cache-control", b"no-store"),
    (b"retry-after", b"%d" % RETRY_AFTER_S),
)

PAGE = f"""<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<meta http-equiv="refresh" content="{RETRY_AFTER_S}">
<title>Starting</title>
<body style="font: 1.1rem/1.8 system-ui, sans-serif; max-width: 30rem; margin: 3rem auto; padding: 0 1rem">
<h1>This site is starting</h1>
<p>This page reloads every {RETRY_AFTER_S} seconds. If that goes on for several minutes, the site's server may be off.
""".encode()


def is_wanted(request: RequestHead) -> bool:
    """Return whether a browser asks for a page. Reloading would turn any other method into a GET."""
    return request.method == "GET" and b"text/html" in (request.header(b"accept") or b"")
