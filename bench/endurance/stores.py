"""Each store of a mesh as a map from integers to values, through the client that its users have. None retries."""

from __future__ import annotations

import hashlib
import http.client
import json
import os
import random
import select
import socket
import threading
from abc import ABC, abstractmethod
from collections import defaultdict, deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import groupby
from typing import Any

import psycopg
from botocore.exceptions import BotoCoreError, ClientError

from bench.endurance.machines import Mesh
from daemon.config.home import Home
from daemon.sql.sql_access import socket_url
from mesh.errors import FreecloudError, NoQuorumError
from tests.e2e.bank_clients import NOTHING_HAPPENED
from tests.e2e.internet import Node
from tests.e2e.s3 import Key, s3_client

TIMEOUT_S = 10
IDLE_CONNECTIONS_MAX = 3
BUCKET = "entries"
OBJECT_BYTES = (*[500] * 30, *[70_000] * 10, 2_500_000)
"""Objects that are stored in the index, in one chunk, and in several."""

ERRORS = (OSError, http.client.HTTPException, FreecloudError, psycopg.Error, BotoCoreError, ClientError)
Rows = list[tuple[int, str]]


def had_no_effect(error: Exception) -> bool:
    """Return whether an error promises that the request changed nothing."""
    return isinstance(error, NoQuorumError) or getattr(error, "sqlstate", None) in NOTHING_HAPPENED


class Store(ABC):
    name: str
    keys_max = 1_000_000
    is_linearizable = True

    def value(self, key: int) -> str:
        return hashlib.sha256(f"{self.name} {key}".encode()).hexdigest()

    def close(self) -> None:  # noqa: B027 - most stores keep no connections
        """Close the connections that are idle."""

    @abstractmethod
    def write(self, node: Node, key: int) -> None: ...

    @abstractmethod
    def remove(self, node: Node, key: int) -> None: ...

    @abstractmethod
    def read(self, node: Node, key: int | None = None) -> Rows:
        """Return the rows of one key, or all rows."""


class Table(Store):
    """A value is split over two rows, so half a transaction gives a wrong value. No unique key hides a repeated one."""

    def __init__(self, name: str, table: str, database: str = "freecloud") -> None:
        self.name, self._table, self._database = name, table, database
        self._idle: dict[str, deque[psycopg.Connection]] = defaultdict(deque)

    def create(self, node: Node, options: str = "") -> Table:
        with self._connection(node, 120) as connection:
            connection.execute(f"CREATE TABLE {self._table} (id int NOT NULL, half text NOT NULL) {options}")
            connection.execute(f"CREATE INDEX ON {self._table} (id)")
        return self

    def write(self, node: Node, key: int) -> None:
        value, insert = self.value(key), f"INSERT INTO {self._table} VALUES (%s, %s)"
        first, second = (2 * key, value[:32]), (2 * key + 1, value[32:])
        with self._connection(node) as connection:
            if key % 2:
                connection.execute(f"{insert}, (%s, %s)", first + second)
            else:
                connection.execute("BEGIN")
                connection.execute(insert, first)
                connection.execute(insert, second)
                connection.execute("COMMIT")

    def remove(self, node: Node, key: int) -> None:
        with self._connection(node) as connection:
            connection.execute(f"DELETE FROM {self._table} WHERE id IN (%s, %s)", (2 * key, 2 * key + 1))

    def read(self, node: Node, key: int | None = None) -> Rows:
        where, parameters = ("", ()) if key is None else ("WHERE id IN (%s, %s)", (2 * key, 2 * key + 1))
        with self._connection(node) as connection:
            rows = sorted(connection.execute(f"SELECT id, half FROM {self._table} {where}", parameters))
        return [(found, "".join(row[1] for row in halves)) for found, halves in groupby(rows, lambda row: row[0] // 2)]

    def close(self) -> None:
        for idle in self._idle.values():
            while idle:
                idle.pop().close()

    @contextmanager
    def _connection(self, node: Node, timeout_s: int = TIMEOUT_S) -> Iterator[psycopg.Connection]:
        """Lend a pooled connection. The client cuts it at the timeout, because a frozen server cannot."""
        connection = self._idle_connection(node) or psycopg.connect(
            socket_url(Home(node.home)), dbname=self._database, autocommit=True, connect_timeout=timeout_s
        )
        with socket.socket(fileno=os.dup(connection.fileno())) as peer:
            timer = threading.Timer(timeout_s, peer.shutdown, [socket.SHUT_RDWR])
            timer.start()
            try:
                yield connection
            except BaseException:
                connection.close()
                raise
            finally:
                timer.cancel()
                timer.join()
        if len(self._idle[node.name]) < IDLE_CONNECTIONS_MAX:
            self._idle[node.name].append(connection)
        else:
            connection.close()

    def _idle_connection(self, node: Node) -> psycopg.Connection | None:
        """Return a pooled connection that the server has not closed."""
        with suppress(IndexError):
            while True:
                connection, events = self._idle[node.name].pop(), select.poll()
                events.register(connection, select.POLLIN)
                if not events.poll(0):
                    return connection
                connection.close()
        return None


class Bucket(Store):
    name = "S3"

    def __init__(self, access_key: Key) -> None:
        self._access_key = access_key
        self._clients: dict[str, Any] = {}

    def value(self, key: int) -> str:
        return hashlib.sha256(self._content(key)).hexdigest()

    def write(self, node: Node, key: int) -> None:
        with self._client(node) as client:
            client.put_object(Bucket=BUCKET, Key=str(key), Body=self._content(key))

    def remove(self, node: Node, key: int) -> None:
        with self._client(node) as client:
            client.delete_object(Bucket=BUCKET, Key=str(key))

    def read(self, node: Node, key: int | None = None) -> Rows:
        rows, keys = [], [key]
        with self._client(node) as client:
            if key is None:
                pages = client.get_paginator("list_objects_v2").paginate(Bucket=BUCKET)
                keys = [int(each["Key"]) for page in pages for each in page.get("Contents", ())]
            for each in keys:
                with suppress(client.exceptions.NoSuchKey):
                    response = client.get_object(Bucket=BUCKET, Key=str(each))
                    rows.append((each, hashlib.sha256(response["Body"].read()).hexdigest()))
                    if "freecloud-no-quorum-for" in response["ResponseMetadata"]["HTTPHeaders"]:
                        raise NoQuorumError("the response is marked as stale")
        return rows

    def close(self) -> None:
        while self._clients:
            self._clients.popitem()[1].close()

    @staticmethod
    def _content(key: int) -> bytes:
        rng = random.Random(key)
        return rng.randbytes(rng.choice(OBJECT_BYTES))

    @contextmanager
    def _client(self, node: Node) -> Iterator[Any]:
        if node.name not in self._clients:
            options = {"retries": {"total_max_attempts": 1}, "connect_timeout": TIMEOUT_S, "read_timeout": TIMEOUT_S}
            self._clients[node.name] = s3_client(node, self._access_key, **options)
        with node.machine.namespace.entered():
            yield self._clients[node.name]


class Secrets(Store):
    """The API returns only the names of secrets, from the node's own copy of the cluster state."""

    name = "cluster state"
    keys_max = 100
    is_linearizable = False

    def write(self, node: Node, key: int) -> None:
        node.client.call("PUT", f"/v1/secrets/KEY_{key}", body={"value": self.value(key)}, timeout=TIMEOUT_S)

    def remove(self, node: Node, key: int) -> None:
        node.client.call("DELETE", f"/v1/secrets/KEY_{key}", timeout=TIMEOUT_S)

    def read(self, node: Node, key: int | None = None) -> Rows:
        secrets = node.client.call("GET", "/v1/secrets", timeout=TIMEOUT_S)["secrets"]
        keys = [int(each["name"].removeprefix("KEY_")) for each in secrets]
        return [(each, self.value(each)) for each in keys if key in (None, each)]


class Pages(Store):
    """A store behind the Django project in `site/`, reached through a node's ingress or the hosted node's edge."""

    def __init__(self, name: str, mesh: Mesh, app: str, path: str) -> None:
        self.name, self._mesh, self._app, self._path = name, mesh, app, path

    def write(self, node: Node, key: int) -> None:
        self._request(node, "POST", key, self.value(key).encode())

    def remove(self, node: Node, key: int) -> None:
        self._request(node, "DELETE", key)

    def read(self, node: Node, key: int | None = None) -> Rows:
        return [(found, value) for found, value in json.loads(self._request(node, "GET", key))]

    def _request(self, node: Node, method: str, key: int | None, body: bytes | None = None) -> bytes:
        if node.machine is self._mesh.provider.machine:
            machine, origin = self._mesh.visitor, self._mesh.provider.url
        else:
            machine, origin = node.machine, f"http://{node.addresses['ingress']}"
        url = f"{origin}/apps/{self._app}/{self._path}/{'' if key is None else key}"
        status, _, content = machine.fetch(url, method=method, body=body, timeout=TIMEOUT_S)
        if status != 200:
            raise http.client.HTTPException(f"{status}: {content[:300].decode(errors='replace')}")
        return content
