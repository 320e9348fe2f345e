"""URLs of attached instances, in the forms that providers print and people paste."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesh.errors import UsageError
from query.attached.address import PEM, URL_BYTES_MAX, Address, parse_url

URL = "postgres://me:s3cret@db.example.com/shop"
PLAIN = Address("db.example.com", 5432, "shop", "me", "s3cret")


VALID = [
    (URL, {}),
    (f"\ufeff {URL}\r\n", {}),
    (f"psql '{URL}'", {}),
    (f'cockroach sql --url "{URL}"', {}),
    (f'export DATABASE_URL="{URL}"', {}),
    (f"DATABASE_URL={URL}?pgbouncer=true&supa=base-pooler.x", {}),
    (f"{URL}?sslmode=require&channel_binding=require", {"sslmode": "require", "channel_binding": "require"}),
    (
        f"{URL}?sslmode=verify-full&options=--cluster%3Dbig-1",
        {"sslmode": "verify-full", "options": "--cluster=big-1"},
    ),
    (f"{URL}?sslmode=no-verify", {"sslmode": "require"}),
    (f"{URL}?sslrootcert=system", {"sslmode": "verify-full"}),
    (f"{URL}?ssl=true&connect_timeout=0", {"sslmode": "require", "connect_s": 60}),
    ("postgresql://me.ref:s3cret@db.example.com:6543/shop", {"user": "me.ref", "port": 6543}),
    ("postgres://me:a%2Fb%20%C3%A4+@db.example.com/shop", {"password": "a/b ä+"}),
    ("postgres://me:a@b#c?d:e@db.example.com/shop", {"password": "a@b#c?d:e"}),
    ("postgres://me:s3cret@[2001:db8::1]", {"host": "2001:db8::1", "database": "me"}),
    ("postgres:///shop?host=db.example.com&user=me&password=s3cret", {}),
]


@pytest.mark.parametrize(("url", "changes"), VALID)
def test_a_url_is_understood(url: str, changes: dict) -> None:
    assert parse_url(url) == replace(PLAIN, **changes)


INVALID = [
    ("s3cret", "does not start with postgresql://"),
    ("host=db password=s3cret", "does not start with postgresql://"),
    ("postgres://me:12/s3cret@db/shop", "has an @ after the first /"),
    ("postgres://me:s3cret", "no user name"),
    ("postgres://me:s3cret@db:0", "port is not a number"),
    ("postgres://me:s3cret%@db", "not followed by two hexadecimal digits"),
    ("postgres://me:s3cret%FF@db", "not valid UTF-8"),
    ("postgres://me:s3cret%00@db", "NUL"),
    ("postgres://:s3cret@db", "no user name"),
    ("postgres://me:s3cret@/shop", "no host name"),
    ("postgres://me:s3cret@%2Frun%2Fpostgresql/shop", "no host name"),
    ("postgres://me:s3cret@a,b/shop", "more than one host"),
    ("postgres://me:s3cret@a..b/shop", "host is malformed"),
    ("postgres://me:s3cret@[::x]/shop", "not a valid IPv6 address"),
    ("postgres://me:[YOUR-PASSWORD]@db/shop", "placeholder"),
    ("postgres://me:<ENTER-SQL-USER-PASSWORD>@db/shop", "placeholder"),
    (f"{URL}\n{URL}", "more than one line"),
    (f"{URL}?sslmode=s3cret", "sslmode is not one of"),
    (f"{URL}?sslkey=s3cret", "the parameter sslkey is not supported"),
    (f"{URL}?s3cret", "one of its parameters is not supported"),
    (f"{URL}?sslmode=verify-ca", "requires a CA certificate"),
    (f"{URL}?sslmode=require&sslrootcert=system", "requires sslmode=verify-full"),
    (f"{URL}?sslrootcert=/etc/s3cret", "neither `system` nor a PEM certificate"),
]


@pytest.mark.parametrize(("url", "cause"), INVALID)
def test_an_invalid_url_is_refused_without_being_quoted(url: str, cause: str) -> None:
    with pytest.raises(UsageError, match=cause) as raised:
        parse_url(url)
    assert "s3cret" not in str(raised.value)


def test_a_url_is_limited_together_with_its_certificates() -> None:
    for url, roots in ((f"{URL}?options={'x' * URL_BYTES_MAX}", ""), (URL, PEM + "x" * URL_BYTES_MAX)):
        with pytest.raises(UsageError, match="longer than 48 KiB"):
            parse_url(url, roots)


def test_a_ca_certificate_turns_verification_on_and_is_stored_with_the_url() -> None:
    address = parse_url(f"{URL}?sslmode=require&sslrootcert=ca.crt", roots := f"{PEM}\nab+/=\n")
    assert (address.sslmode, address.roots, parse_url(address.url())) == ("verify-ca", roots, address)


WORDS = st.text(st.characters(codec="utf-8", min_codepoint=1), min_size=1)


@given(WORDS, WORDS, WORDS, WORDS)
def test_the_stored_url_gives_the_same_address(database: str, user: str, password: str, options: str) -> None:
    address = Address("::1", 1, database, user, "s3cret" + password, options=options)
    assert parse_url(address.url()) == address
    assert address.password not in repr(replace(address, database="", user=""))
