"""A password is proven, a wrong one and an unknown user are refused alike, and nobody can sit in between."""

from __future__ import annotations

from base64 import b64decode

import pytest

from query.pgwire.framing import FatalError
from query.pgwire.scram import PLAIN, PLUS, ScramClient, ScramServer, Verifier, make_verifier, read_verifier

SALT = b"sixteen bytes!!!"


def server(verifier: Verifier | None, binding: bytes = b"", user: str = "alice") -> ScramServer:
    return ScramServer(user, verifier, server_salt=b"secret", nonce=b"server" * 3, binding=binding)


def log_in(asked: ScramServer, client: ScramClient, mechanism: str = PLAIN) -> None:
    client.check(asked.last(client.last(asked.first(mechanism, client.first()))))


def test_the_exchange_of_rfc_7677_is_understood() -> None:
    client = ScramClient("pencil", nonce=b64decode("rOprNGfwEbeRWgbNEkqO"))
    assert client.first() == b"n,,n=,r=rOprNGfwEbeRWgbNEkqO"
    salt = b64decode("W22ZaJ0SNY7soEsUEjb6gQ==")
    verifier = make_verifier("pencil", salt)
    assert verifier.iterations == 4096
    # The RFC's user name is in what is signed: its proof follows from its own messages.
    nonce = b"rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"
    first = b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO"
    asked = server(verifier)
    asked.first(PLAIN, first)
    asked._nonce = nonce.decode()
    asked._messages = f"{first[3:].decode()},r={nonce.decode()},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
    last = b"c=biws,r=" + nonce + b",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
    assert asked.last(last) == b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="


def test_a_verifier_is_written_as_postgresql_keeps_it() -> None:
    kept = (
        "SCRAM-SHA-256$4096:z4mBeliqZPxxQyb4gVqwQA==$6gWIcMk1mXOEP2l9p8syUo8gbSj7KyDU0y1jPYp5wxI="
        ":cFgateuoRYdI5z1kj35j+8Jdv1U94fKAWOZLwyQKLsY="
    )
    verifier = read_verifier(kept)
    assert verifier is not None
    assert str(verifier) == kept
    assert make_verifier("sécret", verifier.salt) == verifier


@pytest.mark.parametrize("text", ["", "secret", "md5" + 32 * "0", "SCRAM-SHA-256$0:$:", "SCRAM-SHA-256$1:a$b:c"])
def test_other_texts_are_no_verifiers(text: str) -> None:
    assert read_verifier(text) is None


@pytest.mark.parametrize(
    ("said", "kept"),
    [("a\u00a0b", "a b"), ("I\u00adX", "IX"), ("\u2168", "IX"), ("e\u0301", "é"), ("\u0007", "\u0007")],
)
def test_a_password_is_the_same_however_it_was_typed(said: str, kept: str) -> None:
    log_in(server(make_verifier(kept, SALT)), ScramClient(said, nonce=b"client"))


def test_a_wrong_password_and_an_unknown_user_are_refused_in_the_same_words() -> None:
    told = []
    for verifier in (make_verifier("right", SALT), None):
        asked, client = server(verifier), ScramClient("wrong", nonce=b"client")
        question = asked.first(PLAIN, client.first())
        assert question == server(verifier).first(PLAIN, client.first()), "an unknown user's salt stays the same"
        assert len(question) == 68
        with pytest.raises(FatalError) as refused:
            asked.last(client.last(question))
        told.append((refused.value.sqlstate, refused.value.what))
    assert told[0] == told[1] == ("28P01", 'password authentication failed for user "alice"')


def test_a_login_is_bound_to_the_certificate_that_the_client_saw() -> None:
    verifier = make_verifier("secret", SALT)
    log_in(server(verifier, b"certificate"), ScramClient("secret", nonce=b"c", binding=b"certificate"), PLUS)
    with pytest.raises(FatalError, match="channel binding check failed"):
        log_in(server(verifier, b"certificate"), ScramClient("secret", nonce=b"c", binding=b"another"), PLUS)
    with pytest.raises(FatalError, match="negotiation"):
        server(verifier, b"certificate").first(PLAIN, b"y,,n=,r=abc")


def test_a_server_that_does_not_know_the_password_is_found_out() -> None:
    asked, client = server(make_verifier("secret", SALT)), ScramClient("secret", nonce=b"client")
    client.last(asked.first(PLAIN, client.first()))
    with pytest.raises(FatalError, match="signature is invalid"):
        client.check(b"v=" + 43 * b"A" + b"=")


@pytest.mark.parametrize(
    "first", [b"", b"n", b"n,,", b"n,,n=", b"n,a=x,n=,r=a", b"p=tls-unique,,n=,r=a", b"\xff", b"x,,n=,r=a"]
)
def test_a_malformed_first_message_ends_the_login(first: bytes) -> None:
    with pytest.raises(FatalError) as refused:
        server(None).first(PLAIN, first)
    assert refused.value.sqlstate == "08P01"


@pytest.mark.parametrize(
    "change", [b"", b"c=biws", b"r=other,p=aaaa", b"p=", b"c=biws,r=NONCE,p=abc", b"c=x,r=NONCE,p="]
)
def test_a_malformed_last_message_ends_the_login(change: bytes) -> None:
    asked = server(make_verifier("secret", SALT))
    nonce = asked.first(PLAIN, b"n,,n=,r=abc").split(b",")[0][2:]
    with pytest.raises(FatalError):
        asked.last(change.replace(b"NONCE", nonce))
