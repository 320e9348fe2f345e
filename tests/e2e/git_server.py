"""Git repositories for tests, served on loopback by the real `git http-backend`."""

from __future__ import annotations

import base64
import os
import subprocess
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

TOKEN = "only-this-server-accepts-this"
AUTHOR = "Test Author"
ENVIRONMENT = {
    "PATH": os.environ["PATH"],
    "GIT_CONFIG_NOSYSTEM": "1",
    "GIT_CONFIG_GLOBAL": os.devnull,
    "GIT_TERMINAL_PROMPT": "0",
    **{f"GIT_{role}_NAME": AUTHOR for role in ("AUTHOR", "COMMITTER")},
    **{f"GIT_{role}_EMAIL": "author@example.com" for role in ("AUTHOR", "COMMITTER")},
}


class Repository:
    """A work tree whose commits are at once those of the repository at `url`."""

    def __init__(self, folder: Path, url: str) -> None:
        self.folder, self.url = folder, url
        folder.mkdir(parents=True)
        self.git("init", "-q", "-b", "main")

    def git(self, *words: str) -> str:
        done = subprocess.run(["git", *words], cwd=self.folder, env=ENVIRONMENT, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def commit(self, files: Mapping[str, str | bytes], subject: str = "Change the app", *flags: str) -> str:
        for name, content in files.items():
            (path := self.folder / name).parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content if isinstance(content, bytes) else content.encode())
        self.git("add", "-A")
        self.git("commit", "-q", "--allow-empty", "-m", subject, *flags)
        return self.git("rev-parse", "HEAD")


class GitServer(ThreadingHTTPServer):
    """Repositories below /private need `TOKEN` as the password. /moved/PATH redirects to `moved_to` + /PATH."""

    def __init__(self, folder: Path) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.folder = folder
        self.host = f"127.0.0.1:{self.server_address[1]}"
        self.url = f"http://{self.host}"
        self.moved_to = ""
        self.passwords: list[str] = []
        self.is_answering = threading.Event()
        self.is_answering.set()

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Leave requests waiting until the end of the block."""
        self.is_answering.clear()
        try:
            yield
        finally:
            self.is_answering.set()

    def repository(self, path: str) -> Repository:
        return Repository(self.folder / path, f"{self.url}/{path}")


class _Handler(BaseHTTPRequestHandler):
    server: GitServer

    def do_GET(self) -> None:
        self.server.is_answering.wait()
        body = self.rfile.read(int(self.headers.get("Content-Length", "0")))
        password = base64.b64decode(self.headers.get("Authorization", "").removeprefix("Basic ")).partition(b":")[2]
        self.server.passwords += [password.decode()] * bool(password)
        if self.path.startswith("/moved/"):
            self._respond(302, {"Location": self.server.moved_to + self.path.removeprefix("/moved")}, b"")
        elif self.path.startswith("/private/") and password.decode() != TOKEN:
            self._respond(401, {"WWW-Authenticate": 'Basic realm="git"'}, b"")
        else:
            self._run_backend(body)

    def do_POST(self) -> None:
        self.do_GET()

    def _run_backend(self, body: bytes) -> None:
        path, _, query = self.path.partition("?")
        variables = {"GIT_PROJECT_ROOT": str(self.server.folder), "GIT_HTTP_EXPORT_ALL": "1", "PATH_INFO": path}
        variables |= {"QUERY_STRING": query, "REQUEST_METHOD": self.command}
        variables |= {"CONTENT_TYPE": self.headers.get("Content-Type", "")}
        for name in ("Git-Protocol", "Content-Encoding"):
            variables[f"HTTP_{name.upper().replace('-', '_')}"] = self.headers.get(name, "")
        done = subprocess.run(["git", "http-backend"], env=ENVIRONMENT | variables, input=body, capture_output=True)
        head, _, content = done.stdout.partition(b"\r\n\r\n")
        headers = dict(line.split(": ", 1) for line in head.decode().splitlines())
        self._respond(int(headers.pop("Status", "200")[:3]), headers, content)

    def _respond(self, status: int, headers: dict[str, str], content: bytes) -> None:
        with suppress(ConnectionError):  # the node has stopped its git
            self.send_response(status)
            for name, value in (headers | {"Content-Length": str(len(content))}).items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(content)

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002
        return


@contextmanager
def git_server(folder: Path) -> Iterator[GitServer]:
    with GitServer(folder) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()
