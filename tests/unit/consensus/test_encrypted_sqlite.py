"""Encrypted SQLite files open whichever version wrote them, and fail to open if they were altered."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import apsw
import pytest

from consensus.fsm.encrypted_sqlite import CIPHER, OLD_CIPHER, connect, connect_to_read, copy_into

KEY, OTHER_KEY = bytes(range(32)), bytes(32)
SECRET = "what nobody may read"


def made(path: Path) -> Path:
    """A file with a secret in it."""
    path.touch()
    with closing(connect(str(path), KEY)) as connection:
        connection.execute("CREATE TABLE things (value TEXT)")
        connection.execute("INSERT INTO things VALUES (?)", (SECRET,))
    return path


def secret_of(path: Path, key: bytes) -> object:
    with closing(connect_to_read(str(path), key)) as connection:
        return connection.execute("SELECT value FROM things").get


@pytest.mark.parametrize("cipher", [CIPHER, OLD_CIPHER])
def test_a_peers_copy_opens_in_either_cipher_and_is_copied_into_the_current_one(tmp_path: Path, cipher: str) -> None:
    copied = tmp_path / "copied"
    with closing(connect(str(made(tmp_path / "made")), KEY)) as connection:
        connection.execute("VACUUM INTO ?", (f"file:{copied}?cipher={cipher}&key=x'{OTHER_KEY.hex()}'",))
    assert SECRET.encode() not in copied.read_bytes()
    with pytest.raises(apsw.NotADBError):
        connect(str(copied), KEY)
    with closing(connect(str(copied), OTHER_KEY)) as connection:
        copy_into(connection, str(tmp_path / "installed"), KEY)
    assert secret_of(tmp_path / "installed", KEY) == SECRET


def test_an_altered_page_is_read_as_nothing_else(tmp_path: Path) -> None:
    path = made(tmp_path / "made")
    altered = bytearray(path.read_bytes())
    altered[-1000] ^= 1
    path.write_bytes(altered)
    with pytest.raises(apsw.CorruptError):
        secret_of(path, KEY)
