"""What all tests of SQL share."""

from __future__ import annotations

from collections.abc import Iterator

import apsw
import pytest


@pytest.fixture(scope="module", autouse=True)
def files_closed() -> Iterator[None]:
    """Most tests just leave their sessions, and some connections end only with their process: thousands of files."""
    before = set(apsw.connections())
    yield
    for connection in set(apsw.connections()) - before:
        if any(map(connection.db_filename, connection.db_names())):
            connection.close(force=True)
