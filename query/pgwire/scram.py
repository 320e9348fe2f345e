"""SCRAM-SHA-256 authentication: the client, the server and the stored password verifier.

The password is never sent, and the verifier is not enough to log in. An unknown user goes through the same exchange
with a stable mock salt, and is rejected at the end as if the password were wrong.

Source: RFC 5802 and 7677; PostgreSQL 15, section 55.3 and `src/backend/libpq/auth-scram.c`.
"""

from __future__ import annotations

import hmac
import stringprep
import unicodedata
from base64 import b64decode, b64encode
from functools import lru_cache
from hashlib import pbkdf2_hmac, sha256

from mesh.dataclass import dataclass
from query.errors import SqlError
from query.pgwire.framing import FatalError

WRONG_PASSWORD = "28P01"
"""The SQLSTATE, for one of a role that does not exist, too."""

PLAIN = "SCRAM-SHA-256"
PLUS = "SCRAM-SHA-256-PLUS"
"""With channel binding: who sits between the two with a TLS connection to each is found out."""

BINDING = "tls-server-end-point"
ITERATIONS = 4096
ITERATIONS_MAX = 1_000_000
"""That a server may ask of its client: half a second."""

SALT_BYTES = 16
NONCE_BYTES = 18


@dataclass(frozen=True, slots=True)
class Verifier:
    """The salt and derived keys that the server stores in place of a password."""

    iterations: int
    salt: bytes
    stored_key: bytes
    server_key: bytes

    def __str__(self) -> str:
        """As in `pg_authid.rolpassword`."""
        return f"{PLAIN}${self.iterations}:{_text(self.salt)}${_text(self.stored_key)}:{_text(self.server_key)}"


def make_verifier(password: str, salt: bytes, iterations: int = ITERATIONS) -> Verifier:
    """The verifier of a password; the salt is random."""
    salted = _salted(password, salt, iterations)
    return Verifier(iterations, salt, sha256(_mac(salted, b"Client Key")).digest(), _mac(salted, b"Server Key"))


def read_verifier(text: str) -> Verifier | None:
    """What `str` has made of a verifier; None: it is something else, such as a password."""
    try:
        scheme, parameters, keys = text.split("$")
        iterations, salt = parameters.split(":")
        stored_key, server_key = (b64decode(key, validate=True) for key in keys.split(":"))
        made = Verifier(int(iterations), b64decode(salt, validate=True), stored_key, server_key)
    except ValueError:
        return None
    is_one = scheme == PLAIN and made.iterations > 0 and len(stored_key) == len(server_key) == 32
    return made if is_one else None


def stand_in(user: str, server_salt: bytes) -> Verifier:
    """For a user that has no password: it looks like others, is the same each time, and none fits it.

    Args:
        server_salt: A secret of this server; without it the salt of a user could be told from a made up one.
    """
    salt = _mac(server_salt, user.encode())[:SALT_BYTES]
    return Verifier(ITERATIONS, salt, bytes(32), bytes(32))


class ScramServer:
    """The server's side of one SCRAM exchange.

    Args:
        user: The name for error messages. The name inside the exchange is ignored, as in PostgreSQL.
        verifier: The role's verifier. With None, authentication always fails.
        nonce: `NONCE_BYTES` random bytes.
        binding: The hash of the server's certificate, if channel binding is available.
    """

    def __init__(
        self, user: str, verifier: Verifier | None, *, server_salt: bytes, nonce: bytes, binding: bytes = b""
    ) -> None:
        self._user = user
        self._is_known = verifier is not None
        made_up = stand_in(user, server_salt)  # for everybody, or the time would tell
        self._verifier = verifier or made_up
        self._nonce = _text(nonce)
        self._binding = binding
        self._expected_binding = b""
        self._messages = ""

    @property
    def mechanisms(self) -> tuple[str, ...]:
        return (PLUS, PLAIN) if self._binding else (PLAIN,)

    def first(self, mechanism: str, message: bytes) -> bytes:
        """Answer the client's first message.

        Raises:
            FatalError: 08P01: it is none.
        """
        if mechanism not in self.mechanisms:
            raise _malformed("client selected an invalid SASL authentication mechanism")
        header, bare = _split_first(_read(message))
        flag = header.split(",")[0]
        if flag == "y" and self._binding:
            # The client can bind, and was made to believe that the server cannot.
            raise FatalError("28000", "SCRAM channel binding negotiation error")
        if (flag == f"p={BINDING}") != (mechanism == PLUS) or (flag not in ("n", "y") and mechanism != PLUS):
            raise _malformed("malformed SCRAM message")
        self._expected_binding = header.encode() + (self._binding if mechanism == PLUS else b"")
        client_nonce = _attributes(bare).get("r", "")
        if not client_nonce:
            raise _malformed("malformed SCRAM message")
        self._nonce = client_nonce + self._nonce
        answer = f"r={self._nonce},s={_text(self._verifier.salt)},i={self._verifier.iterations}"
        self._messages = f"{bare},{answer}"
        return answer.encode()

    def last(self, message: bytes) -> bytes:
        """Check the client's proof; returns the server's own.

        Raises:
            FatalError: 28P01: another password, or no such user. 08P01: it is no such message.
        """
        text = _read(message)
        bare, _, proof = text.rpartition(",p=")
        attributes = _attributes(bare)
        if attributes.get("r") != self._nonce:
            raise _malformed("invalid SCRAM response")
        if attributes.get("c") != _text(self._expected_binding):
            raise FatalError("28000", "SCRAM channel binding check failed")
        signed = f"{self._messages},{bare}".encode()
        shared = _mac(self._verifier.stored_key, signed)
        client_key = _xor(_decoded(proof), shared)
        fits = hmac.compare_digest(sha256(client_key).digest(), self._verifier.stored_key)
        if not (fits and self._is_known):
            raise FatalError(WRONG_PASSWORD, f'password authentication failed for user "{self._user}"')
        return b"v=" + b64encode(_mac(self._verifier.server_key, signed))


class ScramClient:
    """The client's side of one SCRAM exchange.

    Args:
        nonce: `NONCE_BYTES` random bytes.
        binding: The hash of the server's certificate, for channel binding.
    """

    def __init__(
        self, password: str, *, nonce: bytes, binding: bytes = b"", iterations_max: int = ITERATIONS_MAX
    ) -> None:
        self._password, self._iterations_max = password, iterations_max
        self._nonce = _text(nonce)
        self._header = f"p={BINDING},," if binding else "n,,"
        self._binding = binding
        self._expected = b""

    def first(self) -> bytes:
        return f"{self._header}n=,r={self._nonce}".encode()

    def last(self, message: bytes) -> bytes:
        """The proof, in answer to the server's first message."""
        text = _read(message)
        attributes = _attributes(text)
        nonce, iterations = attributes.get("r", ""), attributes.get("i", "")
        if not nonce.startswith(self._nonce) or len(nonce) == len(self._nonce) or not iterations.isdigit():
            raise _malformed("malformed SCRAM message")
        if not 0 < int(iterations[:10]) <= self._iterations_max:
            raise _malformed("the server requested too many SCRAM-SHA-256 iterations")
        salted = _salted_again(self._password, _decoded(attributes.get("s", "")), int(iterations))
        bare = f"c={_text(self._header.encode() + self._binding)},r={nonce}"
        signed = f"n=,r={self._nonce},{text},{bare}".encode()
        client_key = _mac(salted, b"Client Key")
        proof = _xor(client_key, _mac(sha256(client_key).digest(), signed))
        self._expected = _mac(_mac(salted, b"Server Key"), signed)
        return f"{bare},p={_text(proof)}".encode()

    def check(self, message: bytes) -> None:
        """Does the server know the password, too? Raises 28P01 if it has only listened."""
        proof = _attributes(_read(message)).get("v", "")
        if not self._expected or not hmac.compare_digest(_decoded(proof), self._expected):
            raise FatalError("28P01", "the server's SCRAM signature is invalid")


def prepared(password: str) -> str:
    """SASLprep: the same password, however it was typed; as it is where that cannot be, as PostgreSQL does.

    Source: RFC 4013.
    """
    mapped = "".join(
        " " if stringprep.in_table_c12(each) else each for each in password if not stringprep.in_table_b1(each)
    )
    text = unicodedata.normalize("NFKC", mapped)
    prohibited = (
        stringprep.in_table_a1,
        stringprep.in_table_c12,
        stringprep.in_table_c21_c22,
        stringprep.in_table_c3,
        stringprep.in_table_c4,
        stringprep.in_table_c5,
        stringprep.in_table_c6,
        stringprep.in_table_c7,
        stringprep.in_table_c8,
        stringprep.in_table_c9,
    )
    if not text or any(table(each) for each in text for table in prohibited):
        return password
    if any(stringprep.in_table_d1(each) for each in text):
        has_both = any(stringprep.in_table_d2(each) for each in text)
        if has_both or not (stringprep.in_table_d1(text[0]) and stringprep.in_table_d1(text[-1])):
            return password
    return text


def _salted(password: str, salt: bytes, iterations: int) -> bytes:
    return pbkdf2_hmac("sha256", prepared(password).encode(), salt, iterations)


_salted_again = lru_cache(maxsize=64)(_salted)
"""A relay logs in with the same password for each of its clients. RFC 5802, section 5.1, allows this cache."""


def _mac(key: bytes, message: bytes) -> bytes:
    return hmac.digest(key, message, "sha256")


def _xor(one: bytes, other: bytes) -> bytes:
    if len(one) != len(other):
        raise _malformed("malformed SCRAM message")
    return bytes(a ^ b for a, b in zip(one, other, strict=True))


def _text(raw: bytes) -> str:
    return b64encode(raw).decode()


def _decoded(text: str) -> bytes:
    try:
        return b64decode(text, validate=True)
    except ValueError:
        raise _malformed("malformed SCRAM message") from None


def _read(message: bytes) -> str:
    try:
        return message.decode()
    except UnicodeDecodeError:
        raise _malformed("malformed SCRAM message") from None


def _split_first(text: str) -> tuple[str, str]:
    """The header that tells of channel binding, with its commas, and the rest."""
    parts = text.split(",", 2)
    if len(parts) != 3 or parts[1]:
        raise _malformed("malformed SCRAM message")
    return f"{parts[0]},,", parts[2]


def _attributes(text: str) -> dict[str, str]:
    return {part[:1]: part[2:] for part in text.split(",") if part[1:2] == "="}


def _malformed(what: str) -> SqlError:
    return FatalError("08P01", what)
