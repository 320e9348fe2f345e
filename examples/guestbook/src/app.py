"""A guestbook web app. It works with any PostgreSQL-compatible database at DATABASE_URL."""

from __future__ import annotations

import hmac
import json
import os
import secrets
from html import escape
from http.cookies import CookieError, SimpleCookie
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs

import psycopg
from migrate import migrate

PAGE = """<!doctype html><html lang="en"><meta charset="utf-8"><title>Guestbook</title>
<meta name="viewport" content="width=device-width">
<style>body {{ font: 1.1em/1.6 system-ui; max-width: 34em; margin: 3em auto; padding: 0 1em }}
input, button {{ font: inherit }}</style>
<h1>Guestbook</h1>
<form method="post"><input type="hidden" name="token" value="{token}">
<input name="name" placeholder="Name" aria-label="Name" maxlength="100" required>
<input name="line" placeholder="Message" aria-label="Message" maxlength="1000" required>
<button>Sign</button></form>
<ul>{lines}</ul><p><small>Served by {replica} on {node}.</small></p></html>"""

LINES = "SELECT name, line FROM guests ORDER BY at DESC, id DESC LIMIT 100"
SIGN = "INSERT INTO guests (name, line) VALUES (%s, %s)"

COOKIE = "guestbook"
"""Of who opened the page. A form has to bring the same word, which no page from elsewhere can read."""

BODY_BYTES_MAX = 10_000
CONNECT_S = 10

REPLICA, NODE = os.environ.get("FREECLOUD_REPLICA", "one"), os.environ.get("FREECLOUD_NODE", "this machine")


def connect() -> psycopg.Connection[tuple[str, str]]:
    return psycopg.connect(os.environ["DATABASE_URL"], autocommit=True, connect_timeout=CONNECT_S)


class Guestbook(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        path = self.path.partition("?")[0]
        if path == "/health":  # of this program; the database has its own
            self._answer(200, "ok", "text/plain")
            return
        try:
            with connect() as connection:
                lines = connection.execute(LINES).fetchall()
        except psycopg.Error as error:
            self._apologize(error)
            return
        if path == "/lines":
            self._answer(200, json.dumps({"replica": REPLICA, "lines": lines}), "application/json")
        elif path == "/":
            token = self._cookie() or secrets.token_urlsafe()
            shown = "".join(f"<li><b>{escape(name)}</b>: {escape(line)}" for name, line in lines)
            page = PAGE.format(token=escape(token), lines=shown, replica=escape(REPLICA), node=escape(NODE))
            cookie = f"{COOKIE}={token}; HttpOnly; SameSite=Strict; Path=/"
            self._answer(200, page, "text/html; charset=utf-8", {"Set-Cookie": cookie})
        else:
            self._answer(404, "page not found", "text/plain")

    def do_POST(self) -> None:
        length = self.headers.get("Content-Length", "")
        if not length.isdecimal() or int(length) > BODY_BYTES_MAX:
            self._answer(413, "request body too large", "text/plain")
            return
        form = parse_qs(self.rfile.read(int(length)).decode(errors="replace"))
        token, name, line = (form.get(field, [""])[0].replace("\0", "")[:1000] for field in ("token", "name", "line"))
        if not token or not hmac.compare_digest(token.encode(), self._cookie().encode()):
            self._answer(403, "invalid form token; reload the guestbook and try again", "text/plain")
            return
        try:
            with connect() as connection:
                connection.execute(SIGN, (name, line))
        except psycopg.errors.CheckViolation:
            self._answer(400, "name and message are required", "text/plain")
        except psycopg.Error as error:
            self._apologize(error)
        else:
            self._answer(303, "", "text/plain", {"Location": self.headers.get("X-Forwarded-Prefix", "") + "/"})

    def _cookie(self) -> str:
        try:
            found = SimpleCookie(self.headers.get("Cookie", "")).get(COOKIE)
        except CookieError:
            return ""
        return found.value if found else ""

    def _apologize(self, error: psycopg.Error) -> None:
        print(type(error).__name__, error, flush=True)  # for `freecloud apps logs`
        self._answer(503, "database unavailable; check whether your message was saved, then retry", "text/plain")

    def _answer(self, status: int, text: str, kind: str, more: dict[str, str] | None = None) -> None:
        body = text.encode()
        self.send_response(status)
        for name, value in {"Content-Type": kind, "Content-Length": str(len(body)), **(more or {})}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        """Nothing: requests are the ingress's business."""


if __name__ == "__main__":
    with connect() as first:
        migrate(first)
    ThreadingHTTPServer(("", int(os.environ["PORT"])), Guestbook).serve_forever()
