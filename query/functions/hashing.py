"""The hashes, password hashes and random bytes of the extension `pgcrypto`.

Source: PostgreSQL 15, sections F.28.1, F.28.2 and F.28.5.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
import secrets

from query.context.settings import StatementContext
from query.errors import POSTGRES_HINT, SqlError, unsupported
from query.functions.library import Library

LIBRARY = Library()

ALGORITHMS = frozenset(("md5", "sha1", "sha224", "sha256", "sha384", "sha512", "ripemd160", "sm3"))
SHA3 = frozenset(("sha3-224", "sha3-256", "sha3-384", "sha3-512"))

RANDOM_BYTES_MAX = 1024

COSTS = range(4, 32)
"""The costs that bcrypt defines. Each step doubles its time."""

COST_DEFAULT = 6
COST_MAX = 14
"""One hash cannot be interrupted, and takes about a second at this cost."""

_BASE64 = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
_BCRYPT64 = "./" + _BASE64[:-2]
_SALT = re.compile(r"\$2a\$([0-9]{2})\$([./A-Za-z0-9]{22})")
_PASSWORD_BYTES = 72


def _as_bytes(data: str | bytes) -> bytes:
    return data.encode() if isinstance(data, str) else data


def _algorithm(written: str) -> str:
    name = written.lower()
    if name not in ALGORITHMS | SHA3:
        raise SqlError("22023", f'Cannot use "{written}": No such hash algorithm')
    if (name := name.replace("-", "_")) not in hashlib.algorithms_available:
        raise unsupported(f"the hash algorithm {written}")
    return name


@LIBRARY.scalar("pgcrypto_digest")
def digest(data: str | bytes, algorithm: str) -> bytes:
    return hashlib.new(_algorithm(algorithm), _as_bytes(data)).digest()


@LIBRARY.scalar("pgcrypto_hmac")
def keyed_digest(data: str | bytes, key: str | bytes, algorithm: str) -> bytes:
    return hmac.digest(_as_bytes(key), _as_bytes(data), _algorithm(algorithm))


@LIBRARY.scalar("pgcrypto_random_bytes", constant=False)
def random_bytes(count: int) -> bytes:
    if not 1 <= count <= RANDOM_BYTES_MAX:
        raise SqlError("39000", "Length not in range")
    return secrets.token_bytes(count)


@LIBRARY.scalar("pgcrypto_gen_salt", constant=False)
def gen_salt(algorithm: str, cost: int = 0) -> str:
    """Generate a bcrypt salt. A cost of 0 means the default."""
    if algorithm.lower() in ("des", "xdes", "md5"):
        raise SqlError(
            "0A000", f"gen_salt('{algorithm}') is not supported", hint=f"Use gen_salt('bf'). {POSTGRES_HINT}"
        )
    if algorithm.lower() != "bf":
        raise SqlError("22023", "gen_salt: Unknown salt algorithm")
    if (cost := cost or COST_DEFAULT) not in COSTS:
        raise SqlError("22023", "gen_salt: Incorrect number of rounds")
    salt = base64.b64encode(secrets.token_bytes(16)).decode().rstrip("=")
    return f"$2a${cost:02}${salt.translate(str.maketrans(_BASE64, _BCRYPT64))}"


@LIBRARY.scalar("pgcrypto_crypt", momentary=True)
def crypt(moment: StatementContext, password: str, setting: str) -> str:
    """Hash a password with the salt and cost at the start of `setting`, which may be a whole hash."""
    import bcrypt

    cost, salt = _read_setting(setting)
    if moment.session is not None:
        moment.session.pause(0)  # leaves the event loop, and ends a cancelled statement before each hash
    return bcrypt.hashpw(password.encode()[:_PASSWORD_BYTES], f"$2a${cost:02}${salt}".encode()).decode()


def _read_setting(setting: str) -> tuple[int, str]:
    if len(setting) >= 2 and not setting.startswith("$2a$"):
        hint = f"Use a salt from gen_salt('bf'), or a hash that begins with $2a$. {POSTGRES_HINT}"
        raise SqlError("0A000", "crypt() with an algorithm other than bf is not supported", hint=hint)
    found = _SALT.match(setting)
    if found is None or int(found[1]) not in COSTS:
        raise SqlError("22023", "invalid salt")
    cost, salt = int(found[1]), found[2]
    if cost > COST_MAX:
        raise SqlError("54000", f"crypt() with a cost of {cost} exceeds the limit of {COST_MAX}")
    return cost, salt[:-1] + _BCRYPT64[_BCRYPT64.index(salt[-1]) & 0x30]  # the last four bits are padding
