"""The variables by which an app finds its database."""

import pytest

from daemon.sql.replica_secrets import replica_variables
from scheduler.manifest.manifest import DATABASE, ENGINE


@pytest.mark.parametrize(("address", "host"), [("127.0.0.1:6754", "127.0.0.1"), ("[::1]:6754", "::1")])
@pytest.mark.parametrize(("engine", "name"), [({}, "freecloud"), ({ENGINE + "shop": "shop"}, "shop")])
def test_the_url_comes_with_its_parts(address, host, engine, name):
    assert replica_variables({DATABASE + "my-web": "c0ffee", "KEY": "k", **engine}, address) == {
        "KEY": "k",
        "DATABASE_URL": f"postgresql://app_my_web:c0ffee@{address}/{name}",
        "FREECLOUD_DB_HOST": host,
        "FREECLOUD_DB_PORT": "6754",
        "FREECLOUD_DB_NAME": name,
        "FREECLOUD_DB_USER": "app_my_web",
        "FREECLOUD_DB_PASSWORD": "c0ffee",
    }


def test_an_app_without_a_database_gets_none_of_them():
    own = {"DATABASE_URL": "postgres://db.example.test/shop"}
    assert replica_variables(own, "127.0.0.1:6754") == own
