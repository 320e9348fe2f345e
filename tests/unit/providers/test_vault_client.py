"""The vault's client and routes, with an honest node and with a double whose answers are altered."""

import base64
from dataclasses import replace

import pytest
import trio
import trio.testing

from cli.providers.vault import DAY_MS, describe_rotation
from consensus.ledger.features.vault import PutEntry, for_vault
from daemon.providers.vault import (
    create_vault,
    open_as_keeper,
    open_unlocked,
    open_with_key,
    open_with_passphrase,
    vault_status,
)
from daemon.secrets.unlocked import CHECK_S, UNLOCK_S, UnlockedKey
from daemon.web.auth import Principal, granted
from mesh.errors import DamagedError, OutcomeUnknown
from scheduler.providers.credential import Credential
from scheduler.providers.vault.encryption import Metadata, encrypt_entry
from scheduler.providers.vault.keys import ENTRY_DOMAIN, GRANT_DOMAIN, HEADER_DOMAIN, keeper_keys, owner_keys
from scheduler.providers.vault.layout import parse_entry
from scheduler.providers.vault.plaintext import encode_credential
from tests.unit.consensus.test_ledger_state import code
from tests.unit.providers.test_vault_format import HEADER, VECTORS, code_of
from tests.unit.providers.vault_node import PASSPHRASE, NodeDouble, node, seed

KEY = bytes.fromhex(VECTORS["vault_key"])
FIRST, SECOND = Credential("render", "first-token", 1000), Credential("render", "second-token", 2000)
OTHER = owner_keys(bytes(32))
KEEPER, OUTSIDER = node(2), node(3)


def encoded(content):
    return base64.b64encode(content).decode()


def with_vault(count=3):
    """Return a node that has the vault of the known answers, which needs no key derivation."""
    client = NodeDouble(count)
    client.call("PUT", "/v1/vault", body={"version": 0, "header": encoded(HEADER.encode())})
    return client


@pytest.fixture
def client():
    return with_vault()


@pytest.fixture
def vault(client):
    """Open the vault, which holds FIRST at revision 2 with node2 as its keeper."""
    opened = open_with_key(client, KEY)
    opened.write(FIRST, 0)
    assert opened.allow("render", "node2").keepers == (KEEPER.node_id,)
    return opened


def stored(client, name="render"):
    return parse_entry(client.state.vault.entries[name].encrypted, name)


def serve(client, entry, header=HEADER):
    """Let the node list these bytes in place of its first entry."""

    def alter(status):
        status["header"] = encoded(header.encode())
        status["entries"][0] |= {"encrypted": encoded(entry.encode()), "keepers": list(entry.keeper_ids)}

    client.alter = alter


def other_header(**changes):
    header = replace(HEADER, verify_key=OTHER.verify_key, **changes)
    return replace(header, signature=OTHER.sign(HEADER_DOMAIN, header.signed_part()))


def test_writes_are_compare_and_set_and_keep_the_keepers(client, vault):
    assert code_of(vault.write, SECOND, 0) == code_of(vault.write, SECOND, 1) == "conflict"
    assert code_of(vault.delete, "render", 1) == "conflict"
    written = vault.write(SECOND, 2)
    assert written == vault.read("render") == open_as_keeper(client, seed(2)).read("render")
    assert (written.revision, written.keepers) == (3, (KEEPER.node_id,))
    assert vault.allow("render", KEEPER.node_id) == written
    assert b"second-token" not in client.state.snapshot()


def test_a_keeper_reads_and_writes_only_its_own_entries(client, vault):
    vault.write(Credential("fly", "fly-token", 1), 0)
    keeper = open_as_keeper(client, seed(2))
    assert keeper.names() == ["render"]
    assert code_of(keeper.write, SECOND, 2) == "vault.not-keeper"
    keeper.write(SECOND, keeper.read("render").revision)
    assert vault.read("render").credential == SECOND
    assert code_of(keeper.read, "fly") == code_of(keeper.delete, "fly", 1) == "vault.not-keeper"
    assert code_of(keeper.write, Credential("vercel", "t", 1), 0) == "vault.not-keeper"
    assert code_of(keeper.allow, "render", "node3") == "vault.locked"


@pytest.mark.parametrize("how", ["disallow", "remove"])
def test_losing_a_keeper_makes_rotation_due_until_the_token_changes(client, vault, how):
    vault.allow("render", "node3")
    vault.disallow("render", "node2") if how == "disallow" else client.remove(2)
    keeper = open_as_keeper(client, seed(3))
    entry = keeper.write(replace(FIRST, issued_ms=5), keeper.read("render").revision)
    assert entry.rotate_early
    assert describe_rotation(vault_status(client)["entries"][0], 0) == "due: a keeper was removed (manual)"
    assert stored(client).keeper_ids == (OUTSIDER.node_id,)
    assert code_of(open_as_keeper(client, seed(2)).read, "render") == "vault.not-keeper"
    assert not keeper.write(SECOND, entry.revision).rotate_early
    listed = vault_status(client)["entries"][0]
    assert [describe_rotation(listed, days * DAY_MS) for days in (0, 31)] == ["in 30d (manual)", "due (manual)"]


def test_only_a_trusted_node_whose_key_matches_its_id_becomes_a_keeper(client, vault):
    assert code_of(vault.allow, "render", "nobody") == "vault.untrusted"
    client.alter = lambda status: status["nodes"][0].update(public_key=encoded(OUTSIDER.public_key))
    assert code_of(vault.allow, "render") == "vault.damaged"


@pytest.mark.parametrize(
    "change",
    [
        {"keepers": [KEEPER.node_id, OUTSIDER.node_id]},
        {"keepers": []},
        {"kind": "oauth"},
        {"rotation": "off"},
        {"issued_ms": 9},
        {"granted": 1},
        {"revision": 3},
    ],
)
def test_altered_metadata_is_refused(client, vault, change):
    client.alter = lambda status: status["entries"][0].update(change)
    assert code_of(vault.read, "render") == "vault.damaged"


def test_swapped_entries_are_refused(client, vault):
    vault.write(Credential("fly", "fly-token", 1), 0)
    serve(client, stored(client))
    assert code_of(vault.read, "fly") == "vault.damaged"


def test_an_entry_made_with_the_public_key_is_refused_and_can_be_replaced_without_its_keepers(client, vault):
    metadata = Metadata("render", 2, issued_ms=FIRST.issued_ms, keepers=[KEEPER.public_key, OUTSIDER.public_key])
    forged, keeper = encrypt_entry(HEADER, OTHER, metadata, encode_credential(FIRST)), open_as_keeper(client, seed(2))
    body = {"revision": 2, "encrypted": encoded(forged.encode())}
    assert code_of(lambda: client.call("PUT", "/v1/vault/entries/render", body=body)) == "vault.invalid"
    keeper.read("render")
    serve(client, forged)
    assert code_of(vault.read, "render") == code_of(vault.allow, "render") == "vault.damaged"
    assert code_of(keeper.read, "render") == code_of(keeper.write, SECOND, 2) == "vault.damaged"
    assert vault.write(SECOND, vault.revision("render")).keepers == ()
    assert len(stored(client).slots) == 1
    vault.delete("render", vault.revision("render"))
    assert not client.state.vault.entries


def test_a_keeper_cannot_add_a_keeper(client, vault):
    entry = stored(client)
    grant = replace(entry.grant, nodes=(KEEPER.public_key, OUTSIDER.public_key))
    metadata = Metadata("render", 3, issued_ms=FIRST.issued_ms, keepers=grant.nodes)
    serve(client, encrypt_entry(HEADER, keeper_keys(seed(2)), metadata, encode_credential(FIRST), grant))
    with pytest.raises(DamagedError, match="did not sign its list of keepers"):
        vault.read("render")


@pytest.mark.parametrize("public_key", [HEADER.public_key, OTHER.public_key])
def test_a_real_entry_does_not_open_under_another_header(client, vault, public_key):
    entry = stored(client)
    grant = replace(entry.grant, signature=OTHER.sign(GRANT_DOMAIN, entry.grant.signed_part()))
    entry = replace(entry, grant=grant)
    entry = replace(entry, signature=OTHER.sign(ENTRY_DOMAIN, entry.signed_part()))
    serve(client, entry, other_header(public_key=public_key))
    keeper = open_as_keeper(client, seed(2))
    assert code_of(keeper.read, "render") == "vault.damaged"
    assert code_of(keeper.write, SECOND, 2) == "vault.not-keeper"
    assert code_of(open_with_key, client, KEY) == "vault.wrong-key"


def test_a_header_that_changes_between_read_and_write_gets_no_credential(client, vault):
    keeper, header = open_as_keeper(client, seed(2)), other_header(public_key=OTHER.public_key)
    keeper.read("render")
    metadata = Metadata("render", 2, issued_ms=FIRST.issued_ms, keepers=[KEEPER.public_key])
    serve(client, encrypt_entry(header, OTHER, metadata, encode_credential(FIRST)), header)
    client.sent.clear()
    assert code_of(keeper.write, SECOND, 2) == code_of(vault.write, SECOND, 2) == "vault.changed"
    assert not client.sent


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_former_keeper_cannot_bring_its_grant_back(client, vault, is_deleted):
    old, record = stored(client), client.state.vault.entries["render"]
    vault.delete("render", 2) if is_deleted else vault.disallow("render", "node2")
    revision = vault.revision("render")
    assert code(client.script.say(for_vault(PutEntry(HEADER.encode(), revision, record)))) == "conflict"
    metadata = Metadata("render", 3 if is_deleted else 4, keepers=old.keepers)
    entry = encrypt_entry(HEADER, keeper_keys(seed(2)), metadata, encode_credential(FIRST), old.grant)
    body = {"revision": revision, "encrypted": encoded(entry.encode())}
    assert code_of(lambda: client.call("PUT", "/v1/vault/entries/render", body=body)) == "vault.not-keeper"


def test_a_write_whose_answer_was_lost_is_recognized(client, vault):
    def lose():
        raise OutcomeUnknown("lost")

    client.after_write = lose
    assert vault.write(SECOND, 2) == vault.read("render")


def test_of_two_clients_that_create_the_vault_the_slower_one_changes_nothing():
    client = NodeDouble()

    def overtake():
        client.before_write = lambda: None
        create_vault(client, PASSPHRASE).write(FIRST, 0)

    client.before_write = overtake
    assert code_of(create_vault, client, "another passphrase") == "vault.exists"
    assert open_with_passphrase(client, PASSPHRASE).read("render").credential == FIRST


def test_a_new_passphrase_comes_with_a_new_key_and_keeps_entries_and_keepers(client, vault):
    vault.unlock()
    vault.change_passphrase(PASSPHRASE)
    assert open_unlocked(client) is None
    assert code_of(open_with_key, client, KEY) == "vault.wrong-key"
    assert code_of(vault.write, SECOND, 3) == "vault.changed"
    for opened in (open_with_passphrase(client, PASSPHRASE), open_as_keeper(client, seed(2))):
        assert opened.read("render").credential == FIRST


def test_api_tokens_get_no_key_and_only_admins_get_ciphertext(client, vault):
    owner = client.principal
    client.principal = Principal("token 'ci'", granted(("admin",)), "id")
    assert code_of(client.post, "/v1/vault/unlock", {"key": encoded(bytes(32))}) == "vault.wrong-key"
    assert vault.unlock()["unlocked_by"] == "token 'ci'"
    assert open_unlocked(client) is None
    client.principal = Principal("token 'viewer'", granted(("read",)), "id")
    status = vault_status(client)
    assert (status["header"], status["entries"][0]["encrypted"]) == ("", "")
    client.principal = owner
    assert open_unlocked(client).read("render").credential == FIRST
    assert open_unlocked(client, by_owner=True) is None
    vault.unlock()
    assert open_unlocked(client, by_owner=True) is not None


@pytest.mark.parametrize("jumps", [0, 1])
def test_the_key_is_forgotten_after_15_minutes_on_either_clock_even_if_the_loop_was_suspended(jumps):
    async def main():
        now, events = [0.0, 0.0], []
        clocks = lambda: now[0], lambda: now[1]
        key = UnlockedKey(lambda: b"header", lambda kind, text: events.append(kind), lambda: None, clocks)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(key.run)
            for _ in range(2):
                events.clear()
                key.lend(KEY, "")
                now[1 - jumps] -= 3600
                now[jumps] += UNLOCK_S - 1
                await trio.sleep(CHECK_S * 2)
                assert key.get() == KEY
                now[jumps] += 1
                await trio.sleep(CHECK_S * 2)
                assert events == ["vault.unlocked", "vault.locked"]
                assert key.get() is None
            nursery.cancel_scope.cancel()

    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))
