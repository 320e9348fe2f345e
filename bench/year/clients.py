"""The household's clients. Each knows only the name of its app, records every request, and retries none."""

from __future__ import annotations

import hashlib
import itertools
import time
from abc import ABC, abstractmethod
from concurrent.futures import ThreadPoolExecutor
from math import inf
from typing import Any

import dns.resolver
import httpx

from bench.endurance.history import Entry, History
from bench.year.machines import HomeMesh
from bench.year.outages import Request
from tests.e2e.background_worker import AtWork
from tests.e2e.catalog import TIMEOUT_S, Login, ihatemoney
from tests.e2e.reference import compose_project
from tests.e2e.reference.commands import run
from tests.e2e.reference.mesh import FIRST_MARK

INTERVAL_S, GIVE_UP_S, WRITE_EVERY_S = 1.0, 10.0, 120.0
READ_ATTEMPTS, RETRY_S = 3, 2.0
WRITE_ATTEMPTS = 7
"""After PostgreSQL's primary has moved, each of Synapse's five pooled connections fails one request."""
PUBLISHED_PORT = 16379
PAGES = {
    "compose": compose_project.PATH,
    "gitea": "/api/healthz",
    "ihatemoney": f"/mark-{FIRST_MARK}/",
    "synapse": "/_matrix/client/versions",
}
"""In place of /. All but the last need the program's database or service."""

STATELESS, ONE_REPLICA, ON_A_VOLUME = "stateless app", "programs without a volume", "programs on a volume"
Rows = list[tuple[int, str]]


class Names:
    """The household's resolver, with its cache, and the authorities that it trusts."""

    def __init__(self, mesh: HomeMesh) -> None:
        self.trust = mesh.ca.client_context()
        self._resolver = dns.resolver.Resolver(configure=False)
        self._resolver.nameservers, self._resolver.cache = [mesh.server.host], dns.resolver.Cache()

    def login(self, app: str, port: int = 443, user: str | None = None, password: str = "") -> Login:
        (record,) = self._resolver.resolve(name := f"{app}.example.com")
        return Login(f"https://{name}", f"{record.address}:{port}", user, password, self.trust)


class Client(AtWork):
    """Starts a request each second, whether or not the last one has ended."""

    def __init__(self, name: str, kind: str, app: str, names: Names) -> None:
        super().__init__(name, INTERVAL_S)
        self.name, self.kind, self.app, self._names = name, kind, app, names
        self.requests: list[Request] = []
        self._pool = ThreadPoolExecutor(2 * TIMEOUT_S)

    def __exit__(self, *error: Any) -> None:
        super().__exit__(*error)
        self._pool.shutdown()

    def work(self) -> None:
        self._pool.submit(self._record, time.time())

    def request(self) -> None:
        with self._names.login(self.app).http() as http:
            _checked(http.get("/where", timeout=GIVE_UP_S))

    def _record(self, began: float) -> None:
        failure = ""
        try:
            self.request()
        except Exception as error:  # the programs' clients raise many kinds
            failure = _text(error)
        self.requests.append(Request(began, time.time() - began, failure))


class Store(Client, ABC):
    """A client that also writes. Each key is written once."""

    def __init__(self, name: str, kind: str, app: str, names: Names) -> None:
        super().__init__(name, kind, app, names)
        self.history, self._keys = History(), itertools.count()
        self.errors: dict[int, str] = {}
        """The reason why the write or the last read of a key failed."""
        self.wrong_reads: list[str] = []

    def write(self) -> None:
        key = next(self._keys)
        entry = self.history.entries[key] = Entry(self._value(key))
        entry.write.sent_at = time.time()
        try:
            self._write(key, entry.value)
        except Exception as error:
            self.errors[key] = _text(error)
            raise
        entry.write.acknowledged_at = time.time()

    def try_write(self) -> bool:
        try:
            self.write()
        except Exception:  # `errors` has it
            return False
        return True

    def takes_writes(self) -> bool:
        """Write new keys until one is acknowledged, for a few attempts and seconds at most."""
        until = time.monotonic() + GIVE_UP_S
        return any(time.monotonic() < until and self.try_write() for _ in range(WRITE_ATTEMPTS))

    @abstractmethod
    def read_all(self) -> Rows: ...

    @abstractmethod
    def _value(self, key: int) -> str: ...

    @abstractmethod
    def _write(self, key: int, value: str) -> None: ...


class Entries(Store):
    """A table or the bucket of the app in `site/`. Each request writes a key and reads it back."""

    def __init__(self, kind: str, app: str, path: str, names: Names) -> None:
        super().__init__(kind, kind, app, names)
        self._path = path

    def request(self) -> None:
        self.write()

    def read_all(self) -> Rows:
        with self._names.login(self.app).http() as http:
            listed = _checked(http.get(f"/{self._path}/")).json()
            return [
                (key, _checked(http.get(f"/{self._path}/{key}")).json()[0][1] if value is None else value)
                for key, value in listed
            ]

    def _value(self, key: int) -> str:
        """Every tenth file is too large to be stored in the index."""
        is_large = self._path == "files" and key % 10 == 0
        return hashlib.shake_128(f"{self.name} {key}".encode()).hexdigest(35_000 if is_large else 32)

    def _write(self, key: int, value: str) -> None:
        with self._names.login(self.app).http() as http:
            found = _checked(http.put(f"/{self._path}/{key}", content=value, timeout=GIVE_UP_S)).json()
        if found != [[key, value]]:
            self.wrong_reads.append(f"{self.name}: key {key} read as {str(found)[:100]} after its write")


class Program(Store):
    """One of the reference mesh's programs. Its requests load a page, and its writes are marks."""

    def __init__(self, name: str, kind: str, mesh: HomeMesh, names: Names, port: int, delay_s: float) -> None:
        super().__init__(name, kind, name, names)
        self._program, self._port = mesh.programs[name], port
        self._write_at = time.monotonic() + delay_s

    def work(self) -> None:
        super().work()
        if time.monotonic() >= self._write_at:
            self._write_at += WRITE_EVERY_S
            self._pool.submit(self.try_write)

    def request(self) -> None:
        login = self._login()
        if self._port == PUBLISHED_PORT:
            self._program.client.read(login, FIRST_MARK)
            return
        with login.http(auth=(login.user, login.password) if self.name == "compose" else None) as http:
            response = http.get(PAGES.get(self.name, "/"), timeout=GIVE_UP_S)
        asks_to_sign_in = response.status_code in (401, 403) and '"ingress.' not in response.text
        if not asks_to_sign_in:
            _checked(response)

    def read_all(self) -> Rows:
        """Return the acknowledged marks that the program has. It cannot list them."""
        written = [(key, each.value) for key, each in self.history.entries.items() if each.write.acknowledged_at < inf]
        return [(key, mark) for key, mark in written if self._has(key, mark)]

    def _has(self, key: int, mark: str) -> bool:
        attempts, deadline = 0, time.monotonic() + TIMEOUT_S
        while attempts < READ_ATTEMPTS and time.monotonic() < deadline:
            try:
                self._read(mark)
            except Exception as error:
                self.errors[key] = _text(error)
                is_limited = isinstance(error, httpx.HTTPStatusError) and error.response.status_code == 429
                attempts += not is_limited
                time.sleep(RETRY_S)
            else:
                return True
        return False

    def _read(self, mark: str) -> None:
        if self.name != "ihatemoney":
            self._program.client.read(self._login(), mark)
            return
        with self._login().http(auth=(f"mark-{mark}", ihatemoney.CODE)) as http:  # it allows 3 sign-ins a minute
            assert [each["name"] for each in _checked(http.get(f"/api/projects/mark-{mark}/members")).json()] == [mark]

    def _login(self) -> Login:
        return self._names.login(self.name, self._port, self._program.user, self._program.password)

    def _value(self, key: int) -> str:
        return f"m{key}"

    def _write(self, key: int, value: str) -> None:
        self._program.client.write(self._login(), value)


def connect(mesh: HomeMesh, names: Names) -> list[Client]:
    """Give each app a domain or a published port, and return its client, which has not started."""
    clients = [
        Client(STATELESS, STATELESS, "whereami", names),
        Entries("built-in SQL", "entries", "rows", names),
        Entries("PostgreSQL", "journal", "rows", names),
        Entries("files", "entries", "files", names),
    ]
    for app in {client.app for client in clients}:
        run(mesh.node, "domains", "add", f"{app}.example.com", "--app", app)
    with_volume = {volume["app"] for volume in mesh.node.client.get("/v1/volumes")["volumes"]}
    for number, (name, program) in enumerate(mesh.programs.items()):
        is_service = mesh.node.client.get(f"/v1/apps/{program.apps[0]}")["kind"] == "service"
        if is_service:
            run(mesh.node, "apps", "set", name, f"publish={PUBLISHED_PORT}")
        elif name not in mesh.domains:
            mesh.serve_domain(name)
        kind = ONE_REPLICA if with_volume.isdisjoint(program.apps) else ON_A_VOLUME
        delay_s = WRITE_EVERY_S * (number + 1) / len(mesh.programs)
        clients.append(Program(name, kind, mesh, names, PUBLISHED_PORT if is_service else 443, delay_s))
    return clients


def _checked(response: httpx.Response) -> httpx.Response:
    assert response.status_code < 400, f"{response.status_code} {response.text[:300]}"
    return response


def _text(error: Exception) -> str:
    return f"{type(error).__name__}: {error}"[:400]
