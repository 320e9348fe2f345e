"""The child process that decrypts an external storage bucket's credential, and transfers file chunks for the daemon.

The daemon's first message (the job "remote") carries the encrypted credential, so the child needs no quorum. It answers
with one line, `{"ready": true}`. After that, requests and responses are binary frames, matched by their numbers.
"""

from __future__ import annotations

import json
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from itertools import islice
from typing import Any, BinaryIO

from daemon.files.remotes.frames import (
    BODY_BYTES_MAX,
    DELETE,
    DONE,
    FAILED,
    FOLDER_BYTES,
    GET,
    HEAD,
    IN_FOLDER,
    LISTED,
    MISSING,
    PAGE,
    PUT,
    REQUESTS_MAX,
)
from daemon.files.remotes.login import RemoteLogin, login_in, too_many_objects
from mesh.errors import FreecloudError, RefusedError
from scheduler.providers.vault.encryption import decrypt_entry
from scheduler.providers.vault.keys import keeper_keys, read_header
from scheduler.providers.vault.layout import parse_entry
from scheduler.providers.vault.plaintext import decode_credential
from storage.backends.base import Backend
from storage.maintenance.remote_inventory import CHUNKS_MAX

PAGE_CHUNKS = 1000
TEXT_CHARS_MAX = 1000


def serve(job: dict[str, Any], send: Callable[..., None], describe_bug: Callable[[Exception], FreecloudError]) -> None:
    """Answer requests until the daemon closes the pipe."""
    login = _decrypt(job)
    with login.open() as backend, ThreadPoolExecutor(REQUESTS_MAX) as pool:
        server = _Server(login, backend, sys.stdout.buffer, describe_bug)
        send(ready=True)
        while len(head := sys.stdin.buffer.read(HEAD.size)) == HEAD.size:
            number, operation, length = HEAD.unpack(head)
            pool.submit(server.answer, number, operation, sys.stdin.buffer.read(length))


def _decrypt(job: dict[str, Any]) -> RemoteLogin:
    header, entry = read_header(bytes.fromhex(job["header"])), parse_entry(bytes.fromhex(job["entry"]), job["name"])
    plaintext = decrypt_entry(header, keeper_keys(bytes.fromhex(job["node_key"])), entry)
    login = login_in(decode_credential(plaintext, job["name"]))
    if not login.is_for(job["kind"], job["settings"], job["prefix"]):
        what, hint = f"vault entry {job['name']} is for another bucket", "remove the remote and add it again"
        raise RefusedError(what, hint=hint, code="remote.mismatch")
    return replace(login, prefix=job["prefix"])


class _Server:
    def __init__(
        self, login: RemoteLogin, backend: Backend, out: BinaryIO, describe_bug: Callable[[Exception], FreecloudError]
    ) -> None:
        self._login = login
        self._backend = backend
        self._out = out
        self._describe_bug = describe_bug
        self._writing = threading.Lock()

    def answer(self, number: int, operation: int, body: bytes) -> None:
        try:
            status, content = self._do(number, operation, body)
        except Exception as caught:
            error = caught if isinstance(caught, FreecloudError) else self._describe_bug(caught)
            texts = {name: getattr(error, name)[:TEXT_CHARS_MAX] for name in ("what", "why", "hint")}
            wait_s = getattr(error, "retry_after_s", 0.0)
            status, content = FAILED, json.dumps({"code": error.stable_code, "retry_after_s": wait_s, **texts}).encode()
        self._write(number, status, content)

    def _do(self, number: int, operation: int, body: bytes) -> tuple[int, bytes]:
        folder = ""
        if operation & IN_FOLDER:
            operation, folder, body = operation ^ IN_FOLDER, body[:FOLDER_BYTES].hex(), body[FOLDER_BYTES:]
        key = self._login.key_of(body[:32], folder)
        if operation == PUT:
            self._backend.put(key, body[32:])
        elif operation == GET:
            content = self._backend.get(key)
            return (MISSING, b"") if content is None else (DONE, content[:BODY_BYTES_MAX])  # too long fails its hash
        elif operation == DELETE:
            self._backend.delete(key)
        else:
            self._list(number, folder)
        return DONE, b""

    def _list(self, number: int, folder: str) -> None:
        chunks, count = self._login.chunks(self._backend, folder), 0
        while page := list(islice(chunks, PAGE_CHUNKS)):
            if (count := count + len(page)) > CHUNKS_MAX:
                raise too_many_objects()
            self._write(number, PAGE, b"".join(LISTED.pack(name, min(max(size, 0), 2**32 - 1)) for name, size in page))

    def _write(self, number: int, status: int, content: bytes) -> None:
        with self._writing:
            self._out.write(HEAD.pack(number, status, len(content)))
            self._out.write(content)
            self._out.flush()
