"""Which PostgreSQL databases a checkpoint saves, which a restore brings back, and which apps share it."""

from __future__ import annotations

import pytest

from consensus.ledger.features.postgres_records import BeginDatabase, Database, PutDatabase
from consensus.ledger.ledger_entries import PutRelease
from consensus.ledger.records import Release
from daemon.apps.projects.checkpoints import Checkpoint, SavedDatabase
from daemon.apps.projects.members import current_manifests
from daemon.apps.projects.ownership import all_groups, outermost_groups, project_databases
from daemon.deploys.checkpoints.data_plans import add_databases
from mesh.errors import MissingError
from scheduler.manifest.manifest import encode_manifest
from scheduler.manifest.manifest_reader import parse
from tests.unit.consensus.test_ledger_postgres import SERVER, Mesh
from tests.unit.consensus.test_ledger_state import code

OWN, DUMP = "{engine: postgres}", SavedDatabase("ab12", {})


def state_with(apps, unowned=()):
    """Return a cluster state with these apps, each with this value of `database`."""
    mesh = Mesh("a")
    for app, database in apps.items():
        text = f"name: {app}\ncommand: run\ndatabase: {database}"
        release = Release(app, 1, "", 0, encode_manifest(parse(text)), text, 0, ())
        assert code(mesh.script.say(PutRelease(release, 1))) == "done"
    for database in (*(Database(app, app) for app in apps if apps[app] == OWN), *map(Database, unowned)):
        assert mesh.say(BeginDatabase(SERVER, database.name, is_drop=False)) == "done"
        assert mesh.say(PutDatabase(SERVER, database)) == "done"
    return mesh.script.state


def planned(state, members, **databases):
    plan = {"name": "shop", "databases": [], "losses": [], "warnings": []}
    manifests = {app: current_manifests(state)[app] for app in members}
    add_databases(state, plan, Checkpoint("deploy", 1000, True, {}, {}, databases=databases), manifests, 61_000)
    return plan


def test_a_checkpoint_saves_what_its_apps_own_or_use_but_not_another_apps_database():
    members = {"web": OWN, "worker": "web", "stats": "{engine: common}", "guest": "crm", "small": "true"}
    state = state_with(members | {"crm": OWN}, unowned=["common", "unused"])
    assert project_databases(state, members) == {"common": "stats", "web": "web"}


def test_a_restored_database_is_listed_once_among_the_losses():
    plan = planned(state_with({"web": OWN, "worker": "web"}), ["web", "worker"], web=DUMP)
    assert (plan["databases"], plan["warnings"], len(plan["losses"])) == (["web"], [], 1)


@pytest.mark.parametrize(
    ("apps", "saved", "warning"),
    [
        ({"web": OWN, "report": "web"}, {"web": DUMP}, "also used by report"),
        ({"web": "crm", "crm": OWN}, {}, "also used by crm"),
        ({"web": OWN}, {}, "checkpoint lacks"),
        ({"web": "false"}, {"web": DUMP}, "has been dropped"),
    ],
)
def test_a_database_that_is_not_restored_gets_a_warning(apps, saved, warning):
    plan = planned(state_with(apps), ["web"], **saved)
    assert (plan["databases"], plan["losses"], len(plan["warnings"])) == ([], [], 1)
    assert warning in plan["warnings"][0]


def test_a_rollback_is_refused_if_its_dump_has_been_given_up():
    with pytest.raises(MissingError, match="no longer stored"):
        planned(state_with({"web": OWN}), ["web"], web=SavedDatabase("", {}))


def test_a_server_belongs_to_the_only_group_that_uses_it():
    state = state_with({"web": "false\nredis: own", "own": "false", "a": "false\nredis: both", "both": "false"})
    assert {group: sorted(apps) for group, apps in outermost_groups(state).items()} == {
        "a": ["a", "both"],
        "web": ["own", "web"],
    }
    state = state_with({"a": "false\nredis: both", "b": "false\nredis: both", "both": "false"})
    assert {group: sorted(apps) for group, apps in all_groups(state).items()} == {
        "a": ["a"],
        "b": ["b"],
        "both": ["both"],
    }
