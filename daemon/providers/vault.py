"""A client of the credential vault. It encrypts and decrypts in its own process, and sends the node only ciphertext.

Nothing that the node says decides whom a credential is encrypted to. The vault's public key comes from the private key
or from an entry that was decrypted, and the keepers come from the owner's signed grant.
"""

from __future__ import annotations

import base64
from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from daemon.client import Client, segment
from mesh.dataclass import dataclass
from mesh.errors import (
    ConflictError,
    DamagedError,
    MissingError,
    OutcomeUnknown,
    ProtocolError,
    RefusedError,
    UnavailableError,
    UnreachableError,
    UsageError,
)
from mesh.names import NodeId, node_id_of
from scheduler.providers.credential import Credential
from scheduler.providers.rotation_policy import REVOKING
from scheduler.providers.vault.encryption import (
    Metadata,
    create_header,
    decrypt_entry,
    encrypt_entry,
    not_a_keeper,
    unwrap_key,
)
from scheduler.providers.vault.keys import PrivateKeys, check_key, keeper_keys, owner_keys, read_header
from scheduler.providers.vault.layout import KEY_BYTES, EncryptedEntry, Header, damaged_entry, parse_entry
from scheduler.providers.vault.plaintext import decode_credential, encode_credential

if TYPE_CHECKING:
    from daemon.documents.vault import VaultEntry, VaultKey, VaultLock, VaultNode, VaultStatus

PATH = "/v1/vault"


@dataclass(frozen=True, slots=True)
class Entry:
    credential: Credential
    revision: int  # grows by one with each write; the first is not always 1
    keepers: tuple[NodeId, ...] = ()
    rotate_early: bool = False  # a former keeper could read the token


@dataclass(frozen=True, slots=True)
class _Opened:
    """A credential vault entry that was verified and decrypted."""

    encrypted: EncryptedEntry
    plaintext: bytes  # may have fields that this version does not know
    credential: Credential
    metadata: Metadata  # of the next revision, if nothing changes; without keepers that left the mesh


class Vault:
    """Reads and writes the encrypted provider credentials (the vault), fetching the newest state on every call.

    It is opened by the vault's owner, or by a keeper: a node that the owner has allowed to decrypt certain entries.

    A damaged entry raises DamagedError with the code `vault.damaged`. `revision` still works for it, and with that
    the owner can `write` or `delete` it.
    """

    def __init__(self, client: Client, header: Header, keys: PrivateKeys, vault_key: bytes | None = None) -> None:
        self._client = client
        self._header = header
        self._keys = keys
        self._vault_key = vault_key
        self._verified: set[str] = set()

    def names(self) -> list[str]:
        """List the entries that this client may read."""
        me = node_id_of(self._keys.verify_key)
        return [one["name"] for one in self._status()["entries"] if self._keys.is_owner or me in one["keepers"]]

    def revision(self, provider: str) -> int:
        """Return an entry's revision without decrypting it, or 0 if there is no entry."""
        listed = _find_entry(self._status(), provider)
        return listed["revision"] if listed else 0

    def read(self, provider: str) -> Entry | None:
        listed = _find_entry(self._status(), provider)
        if listed is None:
            return None
        opened = self._open(listed)
        self._verified.add(provider)
        return _entry(opened.credential, listed["revision"], opened.metadata)

    def write(self, credential: Credential, revision: int) -> Entry:
        """Store a credential if its entry still has this revision, or 0 if it is new. The keepers stay.

        Raises:
            ConflictError: The entry has another revision.
        """
        name, status = credential.provider, self._status()
        listed = _find_entry(status, name)
        if revision != (listed["revision"] if listed else 0):
            raise ConflictError(f"vault entry {name} was changed by another client", hint="try again")
        # A keeper knows that the header is the owner's only because the credential was decrypted under it.
        if not self._keys.is_owner and (listed is None or name not in self._verified):
            raise not_a_keeper(name)
        metadata = Metadata(name, revision + 1 if listed else status["first_revision"])
        opened = self._open_for_write(listed) if listed else None
        if opened is not None:
            metadata = opened.metadata
            metadata = replace(metadata, exposed=metadata.exposed and not _is_new_login(opened.credential, credential))
        metadata = replace(metadata, kind=credential.kind, rotation=credential.rotation, issued_ms=credential.issued_ms)
        grant = opened.encrypted.grant if opened and not self._keys.is_owner else None
        self._put(encrypt_entry(self._header, self._keys, metadata, encode_credential(credential), grant), revision)
        return _entry(credential, metadata.revision, metadata)

    def delete(self, provider: str, revision: int) -> None:
        """Remove an entry if it still has this revision."""
        if provider not in self.names() and not self._keys.is_owner:
            raise not_a_keeper(provider)
        delete_entry(self._client, provider, revision)

    def allow(self, provider: str, node: str = "") -> Entry:
        """Make a trusted node a keeper of an entry. `node` is a name or an id; the default is the client's node."""
        status = self._status()
        opened, key = self._open_as_owner(status, provider), _public_key(find_node(status, node))
        keepers = opened.metadata.keepers
        return self._set_keepers(opened, keepers if key in keepers else [*keepers, key])

    def disallow(self, provider: str, node: str = "") -> Entry:
        """Stop encrypting an entry to a keeper. That makes it due for rotation."""
        status = self._status()
        opened, keeper = self._open_as_owner(status, provider), find_node(status, node)
        keepers = [key for key in opened.metadata.keepers if node_id_of(key) != keeper["id"]]
        if len(keepers) == len(opened.metadata.keepers):
            raise MissingError(f"{keeper['name']} is not a keeper of {provider}", hint="see `freecloud vault list`")
        return self._set_keepers(opened, keepers)

    def unlock(self) -> VaultLock:
        """Lend the vault key to the client's node for 15 minutes."""
        assert self._vault_key is not None, "a keeper does not have the vault key"
        answer: VaultLock = self._client.post(f"{PATH}/unlock", {"key": _encoded(self._vault_key)})
        return answer

    def change_passphrase(self, passphrase: str) -> Vault:
        """Encrypt all entries under a new vault key in one step, and return the vault opened with that key.

        A new key is needed because old copies of the header would still give the old key for the old passphrase.
        """
        header, vault_key = create_header(passphrase)
        keys, status, entries = owner_keys(vault_key), self._status(), {}
        for listed in status["entries"]:
            opened = self._open_as_owner(status, listed["name"])
            entries[listed["name"]] = _encoded(encrypt_entry(header, keys, opened.metadata, opened.plaintext).encode())
        body = {"version": status["version"], "header": _encoded(header.encode()), "entries": entries}
        self._client.call("PUT", PATH, body=body)
        return Vault(self._client, header, keys, vault_key)

    def _status(self) -> VaultStatus:
        status = vault_status(self._client)
        if _header_of(status) != self._header:
            why = "its passphrase was changed, or it was reset"
            raise RefusedError("the vault has a new key", why=why, hint="run the command again", code="vault.changed")
        return status

    def _open(self, listed: VaultEntry) -> _Opened:
        name = listed["name"]
        entry = parse_entry(_decoded(listed["encrypted"]), name)
        plaintext = decrypt_entry(self._header, self._keys, entry)
        keepers = [key for key in entry.keepers if node_id_of(key) in listed["keepers"]]
        exposed = entry.exposed or len(keepers) < len(entry.keepers)
        signed = entry.revision, entry.grant.revision, entry.kind, entry.rotation, entry.issued_ms
        shown = listed["revision"], listed["granted"], listed["kind"], listed["rotation"], listed["issued_ms"]
        if signed != shown or exposed != listed["rotate_early"] or len(keepers) != len(listed["keepers"]):
            raise damaged_entry(name, "the metadata that the node lists differs from the signed metadata")
        if not self._keys.is_owner and self._keys.verify_key not in keepers:
            raise not_a_keeper(name)
        metadata = Metadata(name, entry.revision + 1, entry.kind, entry.rotation, entry.issued_ms, exposed, keepers)
        return _Opened(entry, plaintext, decode_credential(plaintext, name), metadata)

    def _open_for_write(self, listed: VaultEntry) -> _Opened | None:
        """Return None for a damaged entry, which the owner replaces without its keepers."""
        try:
            return self._open(listed)
        except DamagedError:
            if not self._keys.is_owner:
                raise
            return None

    def _open_as_owner(self, status: VaultStatus, provider: str) -> _Opened:
        if not self._keys.is_owner:
            raise RefusedError("this change of the vault needs its passphrase", code="vault.locked")
        listed = _find_entry(status, provider)
        if listed is None:
            raise no_entry(provider)
        return self._open(listed)

    def _set_keepers(self, opened: _Opened, keepers: Sequence[bytes]) -> Entry:
        before, revision = opened.metadata, opened.encrypted.revision
        if keepers == before.keepers:
            return _entry(opened.credential, revision, before)
        metadata = replace(before, keepers=keepers, exposed=before.exposed or len(keepers) < len(before.keepers))
        self._put(encrypt_entry(self._header, self._keys, metadata, opened.plaintext), revision)
        return _entry(opened.credential, metadata.revision, metadata)

    def _put(self, entry: EncryptedEntry, revision: int) -> None:
        """Store an entry. If the answer is lost, send it once more, because the caller may hold a new token."""
        name, body = entry.grant.name, {"revision": revision, "encrypted": _encoded(entry.encode())}
        try:
            self._client.call("PUT", f"{PATH}/entries/{name}", body=body)
        except (OutcomeUnknown, UnreachableError) as lost:
            try:
                self._client.call("PUT", f"{PATH}/entries/{name}", body=body)
            except ConflictError:
                listed = _find_entry(self._status(), name)
                if listed is None or listed["encrypted"] != body["encrypted"]:
                    raise
            except UnavailableError:
                raise lost from None


def vault_status(client: Client) -> VaultStatus:
    """Return the newest state of the vault, without decrypting anything."""
    status: VaultStatus = client.get(PATH)
    return status


def create_vault(client: Client, passphrase: str) -> Vault:
    """Create the mesh's vault. Raise ConflictError with the code `vault.exists` if there is one."""
    header, vault_key = create_header(passphrase)
    status = vault_status(client)
    if status["exists"]:
        raise already_exists()
    try:
        client.call("PUT", PATH, body={"version": status["version"], "header": _encoded(header.encode())})
    except ConflictError:
        raise already_exists() from None
    return Vault(client, header, owner_keys(vault_key), vault_key)


def open_with_passphrase(client: Client, passphrase: str) -> Vault:
    header = _header_of(vault_status(client))
    vault_key = unwrap_key(header, passphrase)
    return Vault(client, header, owner_keys(vault_key), vault_key)


def open_with_key(client: Client, key: bytes) -> Vault:
    header = _header_of(vault_status(client))
    return Vault(client, header, check_key(header, key), key)


def open_unlocked(client: Client, *, by_owner: bool = False) -> Vault | None:
    """Open the vault with the key that the local node holds. Return None if it holds none, or the node is remote.

    Args:
        by_owner: Also return None if an API token lent the key. The holder of an admin token can replace the vault
            with its own and unlock that, and the owner would then store a credential in it without being asked.
    """
    try:
        held: VaultKey = client.get(f"{PATH}/key")
    except RefusedError as error:
        if error.stable_code in ("vault.local-only", "scope"):
            return None
        raise
    if not held["key"] or (by_owner and held["unlocked_by"]):
        return None
    return open_with_key(client, _decoded(held["key"]))


def open_as_keeper(client: Client, node_seed: bytes) -> Vault:
    """Open the vault with the 32-byte seed of a node's key. Read an entry through the result before writing it."""
    return Vault(client, _header_of(vault_status(client)), keeper_keys(node_seed))


def delete_entry(client: Client, provider: str, revision: int) -> None:
    """Remove an entry if it still has this revision. This needs no key."""
    client.delete(f"{PATH}/entries/{segment(provider)}", revision=revision)


def find_node(status: VaultStatus, node: str) -> VaultNode:
    """Return the trusted node with this name or id, or the node that answered if `node` is empty."""
    wanted = node or status["node"]
    found = next((one for one in status["nodes"] if wanted in (one["id"], one["name"])), None)
    if found is None:
        why = "only a trusted node of this mesh can be a keeper"
        hint = f"choose one of {', '.join(one['name'] for one in status['nodes'])}"
        raise UsageError(f"{wanted[:64]!r} is not a trusted node", why=why, hint=hint, code="vault.untrusted")
    return found


def no_vault() -> MissingError:
    return MissingError("this mesh has no vault", hint="run `freecloud vault init`", code="vault.missing")


def no_entry(provider: str) -> MissingError:
    return MissingError(f"the vault has no entry {provider}", hint=f"run `freecloud auth login --provider {provider}`")


def already_exists() -> ConflictError:
    hint = "change its passphrase with `freecloud vault passphrase`, or start over with `freecloud vault reset`"
    return ConflictError("this mesh already has a vault", hint=hint, code="vault.exists")


def _header_of(status: VaultStatus) -> Header:
    if not status["exists"]:
        raise no_vault()
    if not status["header"]:
        raise RefusedError("cannot open the vault", why="this operation requires the scope 'admin'", code="scope")
    return read_header(_decoded(status["header"]))


def _find_entry(status: VaultStatus, name: str) -> VaultEntry | None:
    return next((entry for entry in status["entries"] if entry["name"] == name), None)


def _entry(credential: Credential, revision: int, metadata: Metadata) -> Entry:
    return Entry(credential, revision, tuple(node_id_of(key) for key in metadata.keepers), metadata.exposed)


def _is_new_login(before: Credential, after: Credential) -> bool:
    """Tell a new login or a finished rotation from the same token stored again."""
    return before.issued_ms != after.issued_ms and (before.token != after.token or before.rotation == REVOKING)


def _public_key(node: VaultNode) -> bytes:
    key = _decoded(node["public_key"])
    if len(key) != KEY_BYTES or node_id_of(key) != node["id"]:
        why = f"the key that the mesh lists for it does not match its id {node['id']}"
        raise DamagedError(f"cannot encrypt to node {node['name']}", why=why, code="vault.damaged")
    return key


def _encoded(content: bytes) -> str:
    return base64.b64encode(content).decode()


def _decoded(text: str) -> bytes:
    try:
        return base64.b64decode(text, validate=True)
    except ValueError:
        raise ProtocolError("the node sent vault data that is not valid base64") from None
