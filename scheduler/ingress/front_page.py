"""The HTML list of public apps that an outside visitor gets at `/` if there are several."""

from __future__ import annotations

from collections.abc import Iterable

from mesh.http.messages import Headers
from scheduler.ingress.routes import APP_NAME

HEADERS: Headers = (
    (b"content-type", b"text/html; charset=utf-8"),
    (b"content-security-policy", b"default-src 'none'; style-src 'unsafe-inline'"),
    (b"cache-control", b"no-cache"),
)

_PAGE = """<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>Apps</title>
<body style="font: 1.1rem/1.8 system-ui, sans-serif; max-width: 30rem; margin: 3rem auto; padding: 0 1rem">
<h1>Apps</h1>
<ul>
{}
</ul>
"""


def render(apps: Iterable[str]) -> bytes:
    return _PAGE.format(
        "\n".join(f'<li><a href="apps/{name}/">{name}</a>' for name in filter(APP_NAME.fullmatch, apps))
    ).encode()
