"""`freecloud vault` on real nodes."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from daemon.providers.vault import open_unlocked, open_with_passphrase
from scheduler.providers.credential import Credential
from tests.e2e.cluster import cluster, freecloud, wait_until
from tests.e2e.terminal import in_terminal
from tests.providers.double import cloud

PASSPHRASE = "correct horse battery"
VARIABLE = "FREECLOUD_VAULT_PASSPHRASE"
CREDENTIAL = Credential("render", "a-token", 1000)


@pytest.fixture
def mesh(tmp_path):
    with cluster(tmp_path) as made, cloud(tmp_path, run_nodes=False) as providers:
        made.environment = providers.environment()
        made.start(1)
        yield made


def vault(node, *words, passphrase="", status=0, **variables):
    done = replace(node, environment=node.environment | variables | {VARIABLE: passphrase}).run("vault", *words)
    assert done.status == status, done.err
    return done


def test_a_vault_is_created_unlocked_shared_and_locked(mesh):
    (node,) = mesh.nodes
    vault(node, "init", passphrase=f"{PASSPHRASE}\r\n")
    open_with_passphrase(node.client, PASSPHRASE).write(CREDENTIAL, 0)
    assert "wrong vault passphrase" in vault(node, "unlock", passphrase="something else", status=4).err
    assert "unlocked on this node for 15 minutes" in vault(node, "unlock", passphrase=PASSPHRASE).err
    vault(node, "allow", "Render")
    vault(node, "lock")
    assert open_unlocked(node.client) is None
    name, kind, _, *rest = vault(node, "list").out.splitlines()[1].split()
    assert (name, kind, *rest) == ("render", "token", "due", "(manual)", "n1")


@pytest.mark.nightly
def test_commands_without_a_terminal_say_what_they_need(mesh):
    (node,) = mesh.nodes
    assert "no vault" in vault(node, "list").err
    assert VARIABLE in vault(node, "init", status=2).err
    assert "too short" in vault(node, "init", passphrase="short", status=2).err
    assert "created the vault" in vault(node, "unlock", passphrase=PASSPHRASE).err
    assert "already has a vault" in vault(node, "init", passphrase=PASSPHRASE, status=1).err
    assert "auth login" in vault(node, "allow", "render", status=3).err
    open_unlocked(node.client).write(CREDENTIAL, 0)
    assert "not a trusted node" in vault(node, "allow", "render", "--on", "nobody", status=2).err
    assert "not a keeper" in vault(node, "disallow", "render", status=3).err
    assert VARIABLE in vault(node, "passphrase", status=4).err
    vault(node, "passphrase", passphrase=PASSPHRASE, FREECLOUD_VAULT_NEW_PASSPHRASE="a newer passphrase")
    assert VARIABLE in vault(node, "allow", "render", status=4).err
    assert open_with_passphrase(node.client, "a newer passphrase").read("render").credential == CREDENTIAL
    assert "--yes" in vault(node, "reset", status=2).err
    assert not vault(node, "reset", "--yes", "--json").json["exists"]
    assert vault(node, "init", "--json", passphrase=PASSPHRASE).json["entries"] == []


@pytest.mark.nightly
def test_a_terminal_hides_the_passphrase_and_confirms_a_reset(mesh):
    (node,) = mesh.nodes
    vault(node, "init", passphrase=PASSPHRASE)
    where = {"home": node.home, "environment": node.environment}
    shown = in_terminal("vault", "unlock", prompt="passphrase: ", typed=f"{PASSPHRASE}\n", **where)
    assert (shown.status, PASSPHRASE in shown.raw) == (0, False)
    assert in_terminal("vault", "reset", prompt="[y/N]", typed="\n", **where).status == 2
    assert open_unlocked(node.client) is not None
    assert in_terminal("vault", "reset", prompt="[y/N]", typed="y\n", **where).status == 0
    assert open_unlocked(node.client) is None


@pytest.mark.nightly
def test_a_restart_locks_and_a_remote_token_gets_no_key(mesh):
    (node,) = mesh.nodes
    vault(node, "unlock", passphrase=PASSPHRASE)
    open_unlocked(node.client).write(CREDENTIAL, 0)
    token = node.run("auth", "tokens", "create", "remote", "--scope", "admin", "--json").json["token"]
    remote = node.environment | {"FREECLOUD_NODE": f"http://{node.addresses['http']}", "FREECLOUD_TOKEN": token}
    assert VARIABLE in freecloud("vault", "allow", "render", extra=remote).err
    assert freecloud("vault", "allow", "render", extra=remote | {VARIABLE: PASSPHRASE}).status == 0
    node.kill_daemon()
    assert node.up().status == 0
    assert open_unlocked(node.client) is None
    assert open_with_passphrase(node.client, PASSPHRASE).read("render").credential == CREDENTIAL


@pytest.mark.nightly
def test_two_nodes_create_one_vault_and_removing_a_keeper_makes_rotation_due(mesh):
    mesh.add()
    first, second = mesh.nodes
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda node: vault(node, "unlock", passphrase=PASSPHRASE), mesh.nodes))
    open_unlocked(second.client).write(CREDENTIAL, 0)
    vault(first, "allow", "render", "--on", second.name)
    done = first.run("nodes", "remove", second.name)
    assert done.status == 0, done.err
    wait_until("rotation is due", lambda: first.client.get("/v1/vault")["entries"][0]["rotate_early"])
    assert "a keeper was removed" in vault(first, "list").out
