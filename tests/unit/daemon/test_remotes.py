"""A remote's vault entry and the child process's checks."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from daemon.files.remotes import child, login, management
from daemon.files.remotes.login import RemoteLogin
from daemon.providers.keeper.notices import DAY_MS, rotation_warnings
from mesh.errors import ExhaustedError, FreecloudError, RefusedError
from scheduler.providers.credential import Credential
from scheduler.providers.vault.encryption import Metadata, create_header, encrypt_entry
from scheduler.providers.vault.keys import keeper_keys, owner_keys
from scheduler.providers.vault.plaintext import encode_credential
from storage.backends.base import BackendError, Entry

SETTINGS = {"endpoint": "https://storage.example", "bucket": "copies"}
LOGIN = RemoteLogin("supabase", SETTINGS, "freecloud/mesh/", {"key": "sb_secret_1"})


def test_only_a_keeper_gets_the_credential_and_only_for_its_own_address() -> None:
    (header, key), seed = create_header("correct horse battery"), b"k" * 32
    metadata = Metadata("remote-far", 1, "token", "auto", 1, False, [keeper_keys(seed).verify_key])
    plaintext = encode_credential(Credential("remote-far", LOGIN.encode(), 1))
    entry = encrypt_entry(header, owner_keys(key), metadata, plaintext)
    job = {"header": header.encode().hex(), "entry": entry.encode().hex(), "name": "remote-far", "node_key": seed.hex()}
    job |= {"kind": "supabase", "settings": SETTINGS, "prefix": LOGIN.prefix}
    assert child._decrypt(job) == LOGIN and "sb_secret" not in repr(LOGIN)
    for changed in ({"settings": SETTINGS | {"endpoint": "https://other.example"}}, {"prefix": "photos/"}):
        with pytest.raises(RefusedError, match="for another bucket"):
            child._decrypt(job | changed)
    with pytest.raises(FreecloudError, match="keeper"):
        child._decrypt(job | {"node_key": "00" * 32})


def test_a_listing_yields_only_this_meshs_chunks_and_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    ours = LOGIN.key_of(b"\xab" * 32)
    keys = [ours, ours + "\n", ours + "0", ours.upper(), ours.replace("mesh", "else"), f"{LOGIN.prefix}chunks/../a"]
    backend: Any = SimpleNamespace(list=lambda prefix: (Entry(key, 5) for key in keys))
    assert list(LOGIN.chunks(backend)) == [(b"\xab" * 32, 5)]
    monkeypatch.setattr(login, "CHUNKS_MAX", 2)
    with pytest.raises(BackendError, match="more than 2 objects"):
        list(LOGIN.chunks(backend))


@pytest.mark.parametrize(("rotation", "days", "count"), [("auto", 29, 0), ("auto", 31, 1), ("off", 400, 0)])
def test_status_asks_for_a_new_key_after_30_days(rotation: str, days: int, count: int) -> None:
    entry = SimpleNamespace(name="remote-far", kind="token", rotation=rotation, issued_ms=0)
    state: Any = SimpleNamespace(vault=SimpleNamespace(entries={entry.name: entry}, is_due_early=lambda entry: False))
    state.secrets = {}
    advice = "create a new key at the provider and run `freecloud storage remote rotate far`"
    expected = f"the credential of remote far is 31 days old; {advice}"
    assert list(rotation_warnings(state, days * DAY_MS)) == [expected] * count


def test_the_number_of_remotes_is_bounded() -> None:
    def remote(number: int) -> Any:
        return SimpleNamespace(name=f"r{number}", settings=SETTINGS | {"bucket": f"b{number}"})

    known: management.Records = {}
    for number in range(8):
        known = management._with(known, remote(number))
    with pytest.raises(ExhaustedError, match="8 remotes"):
        management._with(known, remote(8))
