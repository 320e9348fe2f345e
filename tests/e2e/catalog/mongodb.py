"""MongoDB: the mark is a document."""

from __future__ import annotations

import pytest

from tests.e2e.catalog.drivers import driver

TIMEOUT_MS = 10_000


def client(login, **account):
    return driver("pymongo").MongoClient(f"mongodb://{login.address}/app", timeoutMS=TIMEOUT_MS, **account)


def write(login, mark):
    with client(login, username="app", password=login.password, journal=True) as server:
        server.app.marks.replace_one({"_id": mark}, {"text": mark}, upsert=True)


def read(login, mark):
    with client(login, username="app", password=login.password, authSource="admin") as server:
        assert server.app.marks.find_one(mark) == {"_id": mark, "text": mark}


def check_safe(login):
    refused = driver("pymongo").errors.OperationFailure
    with client(login) as server:
        with pytest.raises(refused, match="requires authentication"):
            server.app.marks.find_one()
        with pytest.raises(refused, match="requires authentication"):
            server.admin.command("createUser", "stranger", pwd="x", roles=["root"])
    with client(login, username="app", password="wrong") as server, pytest.raises(refused, match="Authentication"):
        server.app.marks.find_one()
    with client(login, username="app", password=login.password) as server, pytest.raises(refused, match=r"\$where"):
        server.app.marks.find_one({"$where": "true"})
