"""A notebook web app that needs only Python. It has no sign-in, so everyone who can reach it shares the notes."""

import os
from html import escape
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs

from database import connect

PAGE = """<!doctype html><html lang="en"><meta charset="utf-8"><title>{title}</title>
<meta name="viewport" content="width=device-width">
<style>body {{ font: 1.1em/1.6 system-ui; max-width: 34em; margin: 3em auto; padding: 0 1em }}
input, button {{ font: inherit }}</style>
<h1>{title}</h1>
<form method="post"><input name="text" aria-label="Note" maxlength="1000" required> <button>Add</button></form>
{notes}</html>"""

TITLE = os.environ.get("TITLE", "Notes")
BODY_BYTES_MAX = 10_000


class Notebook(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        path = self.path.partition("?")[0]
        if path == "/health":
            self._answer(200, "ok")
        elif path == "/":
            with connect() as db:
                rows = db.execute("SELECT text, at FROM notes ORDER BY id DESC LIMIT 100").fetchall()
            notes = "".join(f"<p>{escape(text)} <small>{at} UTC</small></p>" for text, at in rows)
            self._answer(200, PAGE.format(title=escape(TITLE), notes=notes or "<p>No notes yet.</p>"))
        else:
            self._answer(404, "page not found")

    def do_POST(self) -> None:
        length = self.headers.get("Content-Length", "")
        if not length.isdecimal() or int(length) > BODY_BYTES_MAX:
            self._answer(413, f"the request needs a Content-Length of at most {BODY_BYTES_MAX}")
            return
        form = parse_qs(self.rfile.read(int(length)).decode(errors="replace"))
        if self.headers.get("Sec-Fetch-Site", "same-origin") != "same-origin":
            self._answer(403, "another site cannot add notes")
        elif text := form.get("text", [""])[0].strip():
            with connect() as db:
                db.execute("INSERT INTO notes (text) VALUES (?)", [text])
            self._answer(303, "", location=self.headers.get("X-Forwarded-Prefix", "") + "/")
        else:
            self._answer(400, "the note is empty")

    def _answer(self, status: int, text: str, location: str = "") -> None:
        body = text.encode()
        self.send_response(status)
        self.send_header("Content-Type", "text/html; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        if location:
            self.send_header("Location", location)
        self.end_headers()
        self.wfile.write(body)

    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        """Leave health checks and other requests out of the app's log."""


if __name__ == "__main__":
    ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Notebook).serve_forever()
