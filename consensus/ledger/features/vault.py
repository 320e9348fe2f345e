"""The cluster state for the credential vault: a header and entries that the ledger cannot decrypt.

A *keeper* is a node that the owner has granted access to an entry. Clients verify signatures, and check that an entry's
bytes agree with its record here. The ledger adds what a signature cannot show: that an entry is not a replay. A
revision is never used twice for a name, even after a deletion, and only a new grant of the owner can add a keeper. So a
former keeper cannot bring its old grant back.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from types import MappingProxyType

from consensus.ledger.ledger_entries import ForPart, Refused, Result
from consensus.ledger.ledger_facts import RESTORE_LEVEL, Context, Facts, done, missing, refused
from consensus.ledger.records import Member, MemberStatus
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, Kind, ProtocolError
from mesh.names import NodeId
from mesh.versioned import Codec, Limits

PART = "vault"

VAULT_LEVEL = 16
"""The first feature level that supports the vault."""

ENTRIES_MAX = 16
RECORD_BYTES_MAX = 36 << 10
"""The size limit of the vault's header, and of each entry."""

VAULT = Codec(Limits(total_bytes_max=1 << 21))


@dataclass(frozen=True, slots=True)
class VaultEntry:
    """One encrypted credential in the vault, with a plaintext copy of its metadata for checks that need no key.

    The ciphertext authenticates the same metadata.
    """

    name: str
    revision: int
    granted: int  # the revision at which the owner signed the list of keepers
    kind: str
    rotation: str  # see `scheduler.providers.rotation_policy`
    issued_ms: int
    exposed: bool  # a former keeper could read the current token
    keepers: tuple[NodeId, ...]  # may include nodes that were removed since; see `VaultState.keepers_of`
    encrypted: bytes


@VAULT.message("vault.replace")
@dataclass(frozen=True, slots=True)
class ReplaceVault:
    """Create the vault, give it a new key, or delete it (with an empty header), unless it changed since `version`."""

    version: int
    header: bytes
    entries: tuple[VaultEntry, ...] = ()


@VAULT.message("vault.put")
@dataclass(frozen=True, slots=True)
class PutEntry:
    """The Raft entry that stores a credential in the vault, as a compare-and-set.

    The vault must still have `header`, and the stored credential the revision `expected` (0 if it is new).
    """

    header: bytes
    expected: int
    entry: VaultEntry


@VAULT.message("vault.delete")
@dataclass(frozen=True, slots=True)
class DeleteEntry:
    name: str
    expected: int


@VAULT.message("vault.restore")
@dataclass(frozen=True, slots=True)
class RestoreVault:
    """The Raft entry that creates the credential vault from a backup of another cluster.

    Credentials keep their signed revisions and lists of nodes with access; none of those may be a trusted member here.
    """

    retired: int  # the highest revision of a deleted entry
    header: bytes
    entries: tuple[VaultEntry, ...]


@VAULT.message("vault.snapshot")
@dataclass(frozen=True, slots=True)
class VaultSnapshot:
    version: int = 0
    retired: int = 0
    header: bytes = b""
    entries: tuple[VaultEntry, ...] = ()


def for_vault(change: ReplaceVault | PutEntry | DeleteEntry | RestoreVault) -> ForPart:
    """Wrap a change to the credential vault in an entry for the cluster state's Raft log."""
    return ForPart(PART, VAULT.encode(change))


class VaultState:
    """The sub-state-machine for the encrypted credential vault; see `consensus.fsm.parts.Part`."""

    name = PART

    def __init__(self, facts: Callable[[], Facts]) -> None:
        self._facts = facts
        self._entries: dict[str, VaultEntry] = {}
        self._retired = 0  # the highest revision of a deleted entry
        self.entries: Mapping[str, VaultEntry] = MappingProxyType(self._entries)
        self.header = b""
        """Empty while there is no vault."""
        self.version = 0
        """Counts all changes."""
        self.on_event: Callable[[Context, str, str], None] = lambda context, kind, text: None

    @property
    def first_revision(self) -> int:
        """The revision number for a new credential: above that of every deleted one, to prevent replays."""
        return self._retired + 1

    def keepers_of(self, entry: VaultEntry) -> tuple[NodeId, ...]:
        """Return the nodes with access to a vault entry that are still trusted members."""
        return tuple(node_id for node_id in entry.keepers if _may_keep(self._facts().members.get(node_id)))

    def is_due_early(self, entry: VaultEntry) -> bool:
        """Return whether the entry's token needs early rotation, because a node that could read it has lost access."""
        return entry.exposed or self.keepers_of(entry) != entry.keepers

    def run(self, payload: bytes, context: Context) -> Result:
        try:
            change: object = VAULT.decode(payload)
        except ProtocolError as error:
            return refused("unreadable", "this change of the vault cannot be read", str(error))
        if self._facts().founded.feature_level < VAULT_LEVEL:
            return refused("upgrade-needed", "this mesh cannot have a vault yet", hint="upgrade all trusted nodes")
        match change:
            case ReplaceVault():
                return self._replace(change, context)
            case PutEntry():
                return self._put(change, context)
            case DeleteEntry():
                return self._delete(change, context)
            case RestoreVault():
                return self._restore_backup(change, context)
        return refused("unreadable", f"{type(change).__name__} is not a change of the vault")

    def _replace(self, change: ReplaceVault, context: Context) -> Result:
        if change.version != self.version:
            return _conflict("the vault")
        if len(change.header) > RECORD_BYTES_MAX or len(change.entries) > (ENTRIES_MAX if change.header else 0):
            return _too_large()
        if change.header and self._entries.keys() - {entry.name for entry in change.entries}:
            return refused("vault.exists", "a new vault key must come with all entries", hint="delete the vault first")
        for entry in change.entries:
            if refusal := self._refusal(entry):
                return refusal
        if not change.header:
            event = "vault.deleted", "the vault was deleted"
        elif self.header:
            event = "vault.rekeyed", "the vault has a new passphrase and key"
        else:
            event = "vault.created", "the vault was created"
        entries = {entry.name: entry for entry in change.entries}
        dropped = [entry.revision for name, entry in self._entries.items() if name not in entries]
        self._retired = max([self._retired, *dropped])
        self._entries.clear()
        self._entries.update(entries)
        self.header = change.header
        return self._changed(context, *event)

    def _restore_backup(self, change: RestoreVault, context: Context) -> Result:
        if self._facts().founded.feature_level < RESTORE_LEVEL:
            return refused("upgrade-needed", "this mesh cannot restore a vault yet", hint="upgrade all trusted nodes")
        if self.header:
            return refused("vault.exists", "this mesh already has a vault")
        if not 0 < len(change.header) <= RECORD_BYTES_MAX or len(change.entries) > ENTRIES_MAX:
            return _too_large()
        if any(len(entry.encrypted) > RECORD_BYTES_MAX for entry in change.entries):
            return _too_large()
        if any(self.keepers_of(entry) for entry in change.entries):  # an old grant must not come back into force
            why = "a keeper of the backup's vault is a node of this mesh"
            return refused("vault.not-keeper", "cannot restore the vault", why, "restore into a new mesh")
        self._retired, self.header = max(self._retired, change.retired), change.header
        self._entries.update({entry.name: entry for entry in change.entries})
        return self._changed(context, "vault.restored", "the vault was restored from a backup")

    def _put(self, change: PutEntry, context: Context) -> Result:
        entry, current = change.entry, self._entries.get(change.entry.name)
        if not self.header or change.header != self.header:
            return _conflict("the vault")
        if change.expected != (current.revision if current else 0):
            return _conflict(f"vault entry {entry.name}")
        if current is None and len(self._entries) >= ENTRIES_MAX:
            return _too_large()
        if refusal := self._refusal(entry):
            return refusal
        self._entries[entry.name] = entry
        if entry.keepers != (current.keepers if current else ()):
            names = ", ".join(self._facts().members[node_id].name for node_id in entry.keepers) or "none"
            return self._changed(context, "vault.keepers", f"keepers of vault entry {entry.name}: {names}")
        if current is not None and current.issued_ms == entry.issued_ms:  # such as the hourly refresh of an OAuth token
            return self._changed(context)
        return self._changed(context, "vault.stored", f"a new credential for {entry.name} was stored")

    def _refusal(self, entry: VaultEntry) -> Refused | None:
        current = self._entries.get(entry.name)
        if len(entry.encrypted) + len(entry.name) + len(entry.kind) + len(entry.rotation) > RECORD_BYTES_MAX:
            return _too_large()
        if entry.revision != (current.revision + 1 if current else self.first_revision):
            return _conflict(f"vault entry {entry.name}")
        if entry.granted != entry.revision and not (
            current is not None and entry.granted == current.granted and set(entry.keepers) <= set(current.keepers)
        ):
            return refused("vault.not-keeper", f"only the owner can change the keepers of vault entry {entry.name}")
        if self.keepers_of(entry) != entry.keepers or len(set(entry.keepers)) < len(entry.keepers):
            return refused("vault.untrusted", f"a keeper of vault entry {entry.name} is not a trusted node")
        return None

    def _delete(self, change: DeleteEntry, context: Context) -> Result:
        current = self._entries.get(change.name)
        if current is None:
            return missing(f"the vault has no entry {change.name}")
        if current.revision != change.expected:
            return _conflict(f"vault entry {change.name}")
        self._retired = max(self._retired, self._entries.pop(change.name).revision)
        return self._changed(context, "vault.removed", f"the credential for {change.name} was removed")

    def _changed(self, context: Context, kind: str = "", text: str = "") -> Result:
        self.version += 1
        if kind:
            self.on_event(context, kind, text)
        return done()

    def snapshot(self, at: int) -> bytes:
        entries = tuple(entry for _, entry in sorted(self._entries.items()))
        return VAULT.encode(VaultSnapshot(self.version, self._retired, self.header, entries)) if self.version else b""

    def check(self, payload: bytes) -> None:
        _read(payload)

    def restore(self, payload: bytes) -> None:
        stored = _read(payload)
        self.version, self._retired, self.header = stored.version, stored.retired, stored.header
        self._entries.clear()
        self._entries.update({entry.name: entry for entry in stored.entries})


def _may_keep(member: Member | None) -> bool:
    return member is not None and member.trusted and member.status is not MemberStatus.REMOVED


def _conflict(subject: str) -> Refused:
    return Refused("conflict", Kind.CONFLICT.value, f"{subject} was changed by another client", "", "try again")


def _too_large() -> Refused:
    why = f"the limit is {ENTRIES_MAX} entries of {RECORD_BYTES_MAX >> 10} KiB"
    return Refused("limit.vault", Kind.EXHAUSTED.value, "the vault is full", why, "")


def _read(payload: bytes) -> VaultSnapshot:
    try:
        return VAULT.decode(payload, VaultSnapshot) if payload else VaultSnapshot()
    except ProtocolError as error:
        raise DamagedError("invalid snapshot of the vault", why=str(error)) from error
