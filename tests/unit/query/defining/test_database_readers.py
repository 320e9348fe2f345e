"""The privileges on managed and attached databases: ALL, and SELECT for a read-only login."""

from dataclasses import replace

import pytest

from query.catalog.definitions import BACKEND, MANAGED, Grant, Instance
from query.catalog.privileges import may
from query.errors import SqlError
from query.store.catalog import OWNER
from query.system.access_lists import all_grants, written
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


def test_all_gives_full_access_and_revokes_select_too(definer):
    definer.run("grant select on database shop to ann")
    assert (access(definer), definer.notices) == ("r", ())
    definer.run("revoke all on database shop from ann; grant all on database shop to ann")
    assert access(definer) == "c"


@pytest.mark.parametrize("database", ["shop", "neon"])
@pytest.mark.parametrize(
    "statement",
    [
        "grant connect {} to ann",
        "grant connect, temp {} to public",
        "grant create {} to staff",
        "revoke create {} from ann",
    ],
)
def test_a_part_of_all_is_refused(definer, database, statement):
    with pytest.raises(SqlError, match="separately") as refusal:
        definer.run(statement.format(f"on database {database}"))
    assert f'ALL ON DATABASE "{database}"' in refusal.value.hint
    assert ("SELECT" in refusal.value.hint) == (database == "shop")


@pytest.mark.parametrize(("privileges", "given"), [("all", "c"), ("select", "r"), ("connect, select", "r")])
def test_revoking_connect_takes_any_access(definer, privileges, given):
    definer.run(f"grant {privileges} on database shop to ann")
    assert access(definer) == given
    definer.run("revoke connect on database shop from ann")
    assert definer.catalog.database("shop").grants == ()


@pytest.mark.parametrize("stored", ["c", "CTc"])
def test_the_connect_that_earlier_releases_stored_is_all(definer, stored):
    grant = Grant(definer.catalog.role("ann").oid, stored, "", OWNER.oid)
    shop = replace(definer.catalog.database("shop"), grants=(grant,))
    definer.catalog = definer.catalog.with_changes([(shop.oid, shop)])
    assert (access(definer), written(definer.catalog, all_grants(shop)[-1])) == ("c", "ann=CTc/freecloud")
    definer.run("revoke all on database shop from ann")
    assert (access(definer), written(definer.catalog, all_grants(definer.catalog.database("shop"))[-1])) == (
        "",
        "freecloud=CTc/freecloud",
    )


@pytest.mark.parametrize("database", ["neon", "freecloud"])
def test_no_other_database_can_enforce_it(definer, database):
    with pytest.raises(SqlError, match="invalid privilege type SELECT for database"):
        definer.run(f"grant select on database {database} to ann")


@pytest.mark.parametrize("privileges", [["create, temp, connect, select"], ["all", "select"], ["select", "all"]])
def test_a_role_cannot_have_both_privileges(definer, privileges):
    with pytest.raises(SqlError, match="cannot have both ALL and SELECT"):
        definer.run(";".join(f"grant {each} on database shop to ann" for each in privileges))


def test_the_grant_warns_if_a_group_lets_the_role_write(definer):
    definer.run("grant all on database shop to staff; grant select on database shop to ann")
    assert [(each.severity, "can still write" in each.text) for each in definer.notices] == [("WARNING", True)]
