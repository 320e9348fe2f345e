"""GRANT SELECT ON DATABASE, which admits a read-only login to a managed database."""

import pytest

from query.catalog.definitions import BACKEND, MANAGED, Instance
from query.catalog.privileges import may
from query.errors import SqlError
from query.store.catalog import OWNER
from tests.unit.query.defining.definer import Definer


@pytest.fixture
def definer():
    found = Definer()
    instances = (Instance(900, "shop", OWNER.oid, role=MANAGED), Instance(901, "neon", OWNER.oid, role=BACKEND))
    found.catalog = found.catalog.with_changes([(each.oid, each) for each in instances])
    found.run("create role ann; create role staff; grant staff to ann")
    return found


def access(definer):
    catalog = definer.catalog
    return "".join(letter for letter in "cr" if may(catalog, catalog.role("ann"), catalog.database("shop"), letter))


def test_all_grants_connect_and_revokes_select_too(definer):
    definer.run("grant select on database shop to ann")
    assert (access(definer), definer.notices) == ("r", ())
    definer.run("revoke all on database shop from ann; grant all on database shop to ann")
    assert access(definer) == "c"


@pytest.mark.parametrize("database", ["neon", "freecloud"])
def test_no_other_database_can_enforce_it(definer, database):
    with pytest.raises(SqlError, match="invalid privilege type SELECT for database"):
        definer.run(f"grant select on database {database} to ann")


@pytest.mark.parametrize("privileges", [["connect, select"], ["connect", "select"], ["select", "all"]])
def test_a_role_cannot_have_both_privileges(definer, privileges):
    with pytest.raises(SqlError, match="cannot have both CONNECT and SELECT"):
        definer.run(";".join(f"grant {each} on database shop to ann" for each in privileges))


def test_the_grant_warns_if_a_group_lets_the_role_write(definer):
    definer.run("grant connect on database shop to staff; grant select on database shop to ann")
    assert [(each.severity, "can still write" in each.text) for each in definer.notices] == [("WARNING", True)]
