"""The behaviour that every backend has. A test class inherits it and provides the fixture `service`."""

from __future__ import annotations

import random
import secrets
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from mesh.errors import UsageError
from storage.backends.base import (
    OBJECT_BYTES_MAX,
    Backend,
    BucketMissing,
    CredentialRefused,
    Entry,
    open_backend,
)
from tests.e2e.firebase import service_account


def backend_of(service, **settings: str) -> Backend:
    return open_backend(service.kind, service.settings | settings, service.credential)


class BackendContract:
    @pytest.fixture
    def backend(self, service) -> Iterator[Backend]:
        with backend_of(service) as opened:
            yield opened

    @pytest.fixture
    def folder(self) -> str:
        return f"fc/{secrets.token_hex(4)}/"

    @pytest.mark.parametrize("size", [0, 1, 1024 * 1024 + 40, OBJECT_BYTES_MAX])
    def test_an_object_reads_back_as_written(self, backend, folder, size):
        content = random.Random(size).randbytes(size)
        backend.put(folder + "a", content)
        assert backend.get(folder + "a") == content
        assert list(backend.list(folder)) == [Entry(folder + "a", size)]

    def test_a_write_replaces_the_object(self, backend, folder):
        backend.put(folder + "a", b"damaged")
        backend.put(folder + "a", b"\r\n--whole\r\n")
        assert backend.get(folder + "a") == b"\r\n--whole\r\n"

    def test_a_deleted_object_is_missing_and_can_be_deleted_again(self, backend, folder):
        backend.put(folder + "a", b"1")
        backend.delete(folder + "a")
        backend.delete(folder + "a")
        assert backend.get(folder + "a") is None
        assert list(backend.list(folder)) == []

    def test_a_listing_has_every_page_and_only_its_prefix(self, backend, folder, monkeypatch, service):
        monkeypatch.setattr(f"storage.backends.{service.kind}.PAGE_ENTRIES", 2)
        inside = [folder + name for name in ("a/0", "a/1.x", "a/b/c/2", "a/b/_3", "a/z-4")]
        for size, key in enumerate([*inside, folder + "ab/5", folder + "6"]):
            backend.put(key, b"x" * size)
        listed = list(backend.list(folder + "a/"))
        assert sorted(listed, key=lambda each: each.size) == [Entry(key, size) for size, key in enumerate(inside)]
        assert set(listed) < set(backend.list(""))

    def test_threads_share_a_backend(self, backend, folder):
        def round_trip(number: int) -> bytes | None:
            backend.put(f"{folder}{number}", b"%d" % number)
            return backend.get(f"{folder}{number}")

        with ThreadPoolExecutor(4) as pool:
            assert list(pool.map(round_trip, range(12))) == [b"%d" % number for number in range(12)]

    def test_a_probe_leaves_nothing_behind(self, backend, folder):
        backend.probe(folder)
        assert list(backend.list(folder)) == []

    def test_a_missing_bucket_is_not_a_missing_object(self, service):
        with backend_of(service, bucket="absent") as backend:
            for call in (backend.probe, lambda: backend.get("a"), lambda: backend.delete("a")):
                with pytest.raises(BucketMissing):
                    call()

    def test_a_wrong_credential_is_refused(self, service):
        if service.kind == "firebase":
            wrong = {"service_account": service_account(f"{service.url}/token", "another")}
        else:
            wrong = service.credential | {"key" if service.kind == "supabase" else "secret_access_key": "0" * 64}
        with open_backend(service.kind, service.settings, wrong) as backend:
            for call in (backend.probe, lambda: backend.get("a"), lambda: list(backend.list(""))):
                with pytest.raises(CredentialRefused) as refused:
                    call()
                assert not any(value in str(refused.value) for value in wrong.values())

    def test_invalid_keys_and_oversized_objects_are_refused(self, backend):
        for key in ("", "/a", "a/", "a//b", "../a", "a/../b", "a?b", "a b", "a\n", "é", "a" * 513):
            for call in (backend.get, backend.delete, lambda key: backend.put(key, b"")):
                with pytest.raises(UsageError, match="invalid key"):
                    call(key)
        with pytest.raises(UsageError, match="must end with"):
            backend.list("a")
        with pytest.raises(UsageError, match="the limit is"):
            backend.put("a", bytes(OBJECT_BYTES_MAX + 1))
