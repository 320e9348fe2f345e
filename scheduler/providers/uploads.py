"""The steps that all static hosts share: hashing a site's files, uploading them, and waiting for a deployment."""

from __future__ import annotations

import contextvars
import hashlib
import queue
import re
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from mesh.dataclass import dataclass
from mesh.errors import ConflictError, OutcomeUnknown, UsageError
from scheduler.providers import api as http
from scheduler.providers.api import ProviderApi

FILE_BYTES_MAX = 100_000_000
"""A file is held in memory while it is uploaded."""

SITE_BYTES_MAX = 1024**3
UPLOADS_MAX = 4
WAIT_S_MAX = 20 * 60.0
POLL_S_MIN = 0.1
POLL_S_MAX = 5.0

_URL = re.compile(r"https?://[A-Za-z0-9][A-Za-z0-9.-]{0,252}(:[0-9]{1,5})?/?")


@dataclass(frozen=True, slots=True)
class Upload:
    """One file of a static site to upload to a hosting provider, with its digest and size."""

    path: str  # at the provider, without a leading slash
    source: Path | bytes
    digest: str  # SHA-1, which both providers require
    size: int

    @staticmethod
    def of(path: str, source: Path | bytes) -> Upload:
        content = read_content(source)
        return Upload(path, source, _digest(content), len(content))

    def read(self) -> bytes:
        """Return the content, which must still have the announced digest."""
        content = read_content(self.source)
        if _digest(content) != self.digest:
            hint = "wait until nothing writes to the folder, then deploy again"
            raise ConflictError(f"{self.source!s} changed during the upload", hint=hint, code="site.changed")
        return content


def read_content(source: Path | bytes) -> bytes:
    if isinstance(source, bytes):
        return source
    try:
        with source.open("rb") as file:
            return file.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise UsageError(f"cannot read {source}", why=error.strerror or "") from error


def _digest(content: bytes) -> str:
    return hashlib.sha1(content, usedforsecurity=False).hexdigest()


def check_limits(title: str, files: Mapping[str, Path], files_max: int) -> None:
    """Raise UsageError if a site is too large, or if a path cannot be sent to a provider."""
    hint = "add the files that the site does not need to .gitignore"
    what, total = f"cannot publish the site at {title}", 0
    if len(files) > files_max:
        raise UsageError(what, why=f"it has {len(files)} files, and the limit is {files_max}", hint=hint)
    for path, source in files.items():
        if re.search(r"[\x00-\x1f\x7f\\\ud800-\udfff]", path):
            why = "its name has a backslash or a control character, or is not UTF-8"
            raise UsageError(f"cannot publish {path!r} at {title}", why=why, hint="rename the file")
        try:
            size = source.stat().st_size
        except OSError as error:
            raise UsageError(f"cannot read {source}", why=error.strerror or "") from error
        if size > FILE_BYTES_MAX:
            why = f"it has {size:,} bytes, and the limit is {FILE_BYTES_MAX // 10**6} MB"
            raise UsageError(f"cannot publish {path} at {title}", why=why, hint=hint)
        total += size
    if total > SITE_BYTES_MAX:
        raise UsageError(what, why=f"it has {total:,} bytes, and the limit is {SITE_BYTES_MAX >> 20} MiB", hint=hint)


def requested_uploads(api: ProviderApi, uploads: Sequence[Upload], digests: object) -> list[Upload]:
    """Return one file for each digest that a provider asks for."""
    by_digest = {upload.digest: upload for upload in reversed(uploads)}
    if not isinstance(digests, list) or not all(isinstance(each, str) and each in by_digest for each in digests):
        raise api.bad_answer("upload the files", "it asks for a file that is not part of the site")
    return [by_digest[digest] for digest in dict.fromkeys(digests)]


def upload_all(uploads: Sequence[Upload], send: Callable[[Upload], None], progress: Callable[[str], None]) -> None:
    """Send a few files at a time, and stop at the first failure. Daemon threads let Ctrl-C end the process at once."""
    pending: queue.SimpleQueue[Upload] = queue.SimpleQueue()
    results: queue.SimpleQueue[Exception | None] = queue.SimpleQueue()
    stopped = threading.Event()
    for upload in uploads:
        pending.put(upload)

    def work() -> None:
        while not stopped.is_set():
            try:
                upload = pending.get_nowait()
            except queue.Empty:
                return
            try:
                send(upload)
            except Exception as error:  # the calling thread raises it
                stopped.set()
                results.put(error)
            else:
                results.put(None)

    count, size = len(uploads), sum(upload.size for upload in uploads)
    own = sum(isinstance(upload.source, Path) for upload in uploads)  # the others are generated
    parts = [f"{own} changed file{'s' * (own != 1)}"] * (own > 0) + ["the routing rules"] * (own < count)
    if parts:
        progress(f"uploading {' and '.join(parts)} ({size:,} bytes)")
    for _ in range(min(UPLOADS_MAX, count)):
        threading.Thread(target=contextvars.copy_context().run, args=(work,), daemon=True).start()
    try:
        for done in range(1, count + 1):
            if (error := results.get()) is not None:
                raise error
            if done < count and done % max(50, count // 20) == 0:
                progress(f"uploaded {done} of {count} files")
    finally:
        stopped.set()


def polls(title: str) -> Iterator[None]:
    """Yield at once, then at growing intervals. The caller leaves the loop when its deployment is done."""
    deadline, pause_s = time.monotonic() + WAIT_S_MAX, POLL_S_MIN
    while time.monotonic() < deadline:
        yield
        http.pause(pause_s)
        pause_s = min(pause_s * 1.5, POLL_S_MAX)
    what = f"the deployment at {title} is not live after {WAIT_S_MAX / 60:g} minutes"
    raise OutcomeUnknown(what, hint=f"it may still finish; see {title}'s dashboard, or deploy again")


def one_at_a_time(token: Callable[[], str]) -> Callable[[], str]:
    """Serialize the calls for a token, so that parallel uploads do not refresh it twice."""
    lock = threading.Lock()

    def locked() -> str:
        with lock:
            return token()

    return locked


def checked_url(api: ProviderApi, url: str) -> str:
    """Return a site's URL as the provider reported it, if that is an http(s) URL of a host."""
    if not _URL.fullmatch(url):
        raise api.bad_answer("read the site's URL", f"{url[:100]!r} is not an http(s) URL")
    return url.removesuffix("/")


def text_field(document: Mapping[str, object], key: str) -> str:
    """Return a field that must be a non-empty string. Call this within `ProviderApi.reading`."""
    value = document[key]
    if not isinstance(value, str) or not value:
        raise TypeError(f"{key} is not a string")
    return value
