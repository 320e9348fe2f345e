"""The checks of a remote's settings and credential. Nothing here opens a connection."""

from __future__ import annotations

import base64
import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesh.errors import UsageError
from storage.backends.base import open_backend
from storage.backends.settings import KINDS, check_credential, check_settings

ACCOUNT = {"type": "service_account", "client_email": "a@b.invalid", "private_key": "-----BEGIN PRIVATE KEY-----"}
PROJECT = "abcdefghijklmnopqrst"
ANON_KEY = "e30." + base64.urlsafe_b64encode(b'{"role":"anon"}').decode().rstrip("=") + ".SECRET"


@pytest.mark.parametrize(
    ("kind", "typed", "expected"),
    [
        ("s3", {}, {"endpoint": "https://s3.us-east-1.amazonaws.com", "region": "us-east-1"}),
        ("s3", {"region": "eu-west-1"}, {"endpoint": "https://s3.eu-west-1.amazonaws.com"}),
        ("s3", {"endpoint": "s3.us-west-004.backblazeb2.com"}, {"region": "us-west-004"}),
        ("s3", {"endpoint": ' "HTTPS://Host.invalid:443/s3/"\r\n'}, {"endpoint": "https://host.invalid/s3"}),
        ("s3", {"endpoint": "http://192.168.1.9:3900"}, {"endpoint": "http://192.168.1.9:3900"}),
        ("s3", {"endpoint": "http://[::1]:3900"}, {"endpoint": "http://[::1]:3900"}),
        ("s3", {"endpoint": "http://nas.invalid", "allow_http": "true"}, {"allow_http": "true"}),
        ("supabase", {"endpoint": PROJECT, "region": ""}, {"endpoint": f"https://{PROJECT}.supabase.co"}),
        ("supabase", {"endpoint": "https://p.invalid/storage/v1/s3"}, {"endpoint": "https://p.invalid"}),
        ("firebase", {"bucket": "gs://p.firebasestorage.app/"}, {"bucket": "p.firebasestorage.app"}),
    ],
)
def test_settings_are_brought_into_a_normal_form(kind, typed, expected):
    checked = check_settings(kind, {"bucket": "b"} | typed)
    assert checked.items() >= expected.items()
    assert check_settings(kind, checked) == checked


@pytest.mark.parametrize(
    ("kind", "typed", "cause"),
    [
        ("dropbox", {}, "unknown kind"),
        ("s3", {"bucket": ""}, "no bucket"),
        ("s3", {"bucket": "b/folder"}, "no folder"),
        ("s3", {"region": "a/b"}, "invalid region"),
        ("s3", {"endpoint": "http://host.invalid"}, "plain HTTP"),
        ("s3", {"endpoint": "http://203.0.113.1"}, "plain HTTP"),
        ("s3", {"endpoint": "http://127.0.0.1.invalid", "allow_http": "false"}, "plain HTTP"),
        ("s3", {"endpoint": "https://user:SECRET@host.invalid"}, "a password"),
        ("s3", {"endpoint": "https://host.invalid?key=SECRET"}, "a query"),
        ("s3", {"endpoint": "https://host.invalid:SECRET"}, "invalid endpoint"),
        ("s3", {"endpoint": "ftp://host.invalid"}, "invalid endpoint"),
        ("supabase", {}, "no endpoint"),
        ("supabase", {"region": "eu"}, "does not apply"),
        ("firebase", {"token_url": "http://host.invalid/token"}, "plain HTTP"),
    ],
)
def test_bad_settings_are_refused_with_their_cause(kind, typed, cause):
    with pytest.raises(UsageError, match=cause) as refused:
        check_settings(kind, {"bucket": "b"} | typed)
    assert "SECRET" not in str(refused.value)


@pytest.mark.parametrize(
    ("kind", "typed", "cause"),
    [
        ("s3", {"access_key_id": "SECRET"}, "no secret access key"),
        ("s3", {"access_key_id": "a", "secret_access_key": "SECRET\nline"}, "invalid secret access key"),
        ("supabase", {"key": "sb_publishable_SECRET"}, "public key"),
        ("supabase", {"key": ANON_KEY}, "public key"),
        ("firebase", {"service_account": "SECRET"}, "not JSON"),
        ("firebase", {"service_account": '{"apiKey": "SECRET"}'}, "service_account"),
        ("firebase", {"service_account": json.dumps(ACCOUNT | {"private_key": "SECRET"})}, "PEM"),
    ],
)
def test_a_bad_credential_is_refused_without_quoting_it(kind, typed, cause):
    with pytest.raises(UsageError, match=cause) as refused:
        check_credential(kind, typed)
    assert "SECRET" not in str(refused.value)


def test_a_credential_may_be_pasted_or_saved_by_any_editor():
    assert check_credential("supabase", {"key": "\ufeff'sb_secret_1'\r\n"}) == {"key": "sb_secret_1"}
    text = "\ufeff" + json.dumps(ACCOUNT | {"client_id": "1"}, indent=2).replace("\n", "\r\n")
    checked = check_credential("firebase", {"service_account": text})
    assert json.loads(checked["service_account"]) == ACCOUNT
    assert check_credential("firebase", checked) == checked


def test_a_key_file_cannot_name_a_plain_token_url():
    account = json.dumps(ACCOUNT | {"token_uri": "http://host.invalid/token"})
    with pytest.raises(UsageError, match="plain HTTP"):
        open_backend("firebase", {"bucket": "b", "endpoint": "http://127.0.0.1"}, {"service_account": account})


@given(st.sampled_from(KINDS), st.sampled_from(["", "https://", "http://["]), st.text("ab1.:/[]@?#%' ", max_size=12))
def test_any_endpoint_is_refused_or_has_a_stable_normal_form(kind, start, rest):
    try:
        checked = check_settings(kind, {"bucket": "b", "endpoint": start + rest})
    except UsageError:
        return
    assert check_settings(kind, checked) == checked
