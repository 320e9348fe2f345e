"""A load generator for object PUTs and GETs, run as `python -m bench.object_load` and configured through stdin.

It uses plain sockets and persistent connections, so that the stores are the bottleneck. Every uploaded MiB is unique
and incompressible, so no store gains from deduplication or compression.
"""

from __future__ import annotations

import hashlib
import hmac
import json
import os
import socket
import sys
import threading
import time
from dataclasses import asdict, dataclass

from bench.samples import percentile

MIB = 1024 * 1024
PIECE_BYTES = 256 * 1024
ANSWER_S = 120.0
ANSWER_BYTES = 1024
REGION = "us-east-1"
UNSIGNED = "UNSIGNED-PAYLOAD"


@dataclass(frozen=True, slots=True)
class Load:
    """What is asked: `prefix` and a number make each object's path; `count` of them are there to get."""

    address: str  # HOST:PORT
    method: str  # PUT or GET
    prefix: str
    size_bytes: int
    clients: int = 1
    seconds: float = 1.0
    count: int = 0
    key: str = ""  # ID:SECRET, to sign each request with Signature V4


@dataclass(frozen=True, slots=True)
class Done:
    """What came of it."""

    operations: int
    seconds: float
    p99_s: float


class Signer:
    """Signature V4 with an unsigned payload, for paths that need no escaping."""

    def __init__(self, host: str, key: str) -> None:
        self._host = host
        self._key_id, _, secret = key.partition(":")
        self._scope = f"{time.strftime('%Y%m%d', time.gmtime())}/{REGION}/s3/aws4_request"
        self._key = f"AWS4{secret}".encode()
        for part in self._scope.split("/"):
            self._key = hmac.digest(self._key, part.encode(), "sha256")

    def headers(self, method: str, path: str) -> str:
        now, names = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), "host;x-amz-content-sha256;x-amz-date"
        signed = f"host:{self._host}\nx-amz-content-sha256:{UNSIGNED}\nx-amz-date:{now}\n"
        request = hashlib.sha256(f"{method}\n{path}\n\n{signed}\n{names}\n{UNSIGNED}".encode()).hexdigest()
        signature = hmac.digest(self._key, f"AWS4-HMAC-SHA256\n{now}\n{self._scope}\n{request}".encode(), "sha256")
        return (
            f"x-amz-content-sha256: {UNSIGNED}\r\nx-amz-date: {now}\r\nAuthorization: AWS4-HMAC-SHA256 "
            f"Credential={self._key_id}/{self._scope}, SignedHeaders={names}, Signature={signature.hex()}\r\n"
        )


class Connection:
    """One client's."""

    def __init__(self, load: Load) -> None:
        host, _, port = load.address.rpartition(":")
        self._socket = socket.create_connection((host, int(port)), ANSWER_S)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._answers = self._socket.makefile("rb", PIECE_BYTES)
        self._head = f"{{}} {{}} HTTP/1.1\r\nHost: {load.address}\r\n{{}}Content-Length: {{}}\r\n\r\n"
        self._signer = Signer(load.address, load.key) if load.key else None

    def ask(self, method: str, path: str, body: bytes | bytearray = b"") -> int:
        """One request; the status of its answer, which is read to its end."""
        head = self._head.format(
            method, path, self._signer.headers(method, path) if self._signer else "", len(body)
        ).encode()
        if len(body) < PIECE_BYTES:
            self._socket.sendall(head + body)
        else:
            self._socket.sendall(head)
            try:
                self._socket.sendall(body)
            except ConnectionError as error:  # its answer has come before, and says why
                raise ConnectionError(
                    f"{error}: {self._answers.read1(ANSWER_BYTES)[-ANSWER_BYTES // 4 :]!r}"
                ) from error
        if self._signer is not None:  # Garage sends the rest of a response only once its head is acknowledged
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
        first = self._answers.readline()
        if not first:
            raise ConnectionError("the server has hung up")
        status, left = int(first.split()[1]), 0
        while (line := self._answers.readline().strip()) != b"":
            name, _, value = line.partition(b":")
            if name.lower() == b"content-length":
                left = int(value)
        while left > 0:
            piece = self._answers.read(min(left, PIECE_BYTES))
            if not piece:
                raise ConnectionError("the answer was cut short")
            left -= len(piece)
        return status


def noise(size_bytes: int) -> bytearray:
    """So many bytes, each MiB of which is another one."""
    body = bytearray(os.urandom(min(size_bytes, MIB)) * -(-size_bytes // MIB))[:size_bytes]
    for place, start in enumerate(range(0, size_bytes, MIB)):
        body[start + 8 : start + 16] = place.to_bytes(8, "big")
    return body


def run(load: Load) -> Done:
    """All clients until the time is up; what has begun is finished."""
    took: list[float] = []
    failed: list[str] = []
    size_bytes = load.size_bytes if load.method == "PUT" else 0
    bodies = [noise(size_bytes) for _ in range(load.clients)]  # first: no server waits so long for a request
    ready = [(Connection(load), body) for body in bodies]
    began = time.perf_counter()
    until = began + load.seconds

    def client(number: int) -> None:
        connection, body = ready[number]
        made = 0
        while time.perf_counter() < until and not failed:
            asked = time.perf_counter()
            path = f"{load.prefix}{(number + made * load.clients) % load.count if load.count else f'{number}-{made}'}"
            for start in range(0, len(body), MIB):
                body[start : start + 8] = number.to_bytes(4, "big") + made.to_bytes(4, "big")
            try:
                status: int | OSError = connection.ask(load.method, path, body)
            except OSError as error:
                status = error
            if status not in (200, 201):
                failed.append(f"{load.method} {path}: {status}")
            took.append(time.perf_counter() - asked)
            made += 1

    threads = [threading.Thread(target=client, args=(number,)) for number in range(load.clients)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    if failed:
        raise SystemExit(failed[0])
    return Done(len(took), time.perf_counter() - began, percentile(took, 0.99))


if __name__ == "__main__":
    print(json.dumps(asdict(run(Load(**json.load(sys.stdin))))))
