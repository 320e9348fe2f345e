"""The credential vault."""

from __future__ import annotations

from typing import TypedDict


class VaultNode(TypedDict):
    """A trusted node and its public key. It can be made a keeper: a node that may decrypt a stored credential."""

    id: str  # Node id
    name: str  # Node name
    public_key: str  # Its Ed25519 key in base64; the id is a hash of it


class VaultEntry(TypedDict):
    """One stored credential."""

    name: str  # Name of the provider
    revision: int  # Grows with each write
    kind: str  # `token` or `oauth`
    rotation: str  # `auto`, `off`, `refused`, `leftover`, or the step of an unfinished rotation
    issued_ms: int  # When the credential was issued, in milliseconds since the epoch
    rotate_at_ms: int | None  # From when rotation is due; 0 for at once, null for never
    automatic: bool  # Whether freecloud can rotate it; otherwise the user has to log in again
    rotate_early: bool  # Whether rotation is due now, because a former keeper could read it
    keepers: list[str]  # Ids of the nodes that can read it while the vault is locked
    granted: int  # The revision at which the owner signed the list of keepers
    encrypted: str  # The entry in base64; empty without the scope `admin`


class VaultLock(TypedDict):
    """Whether the vault is unlocked on this node."""

    unlocked: bool  # Whether this node holds the vault key
    unlocked_for_s: int  # Seconds until it forgets the key; 0 while locked
    unlocked_by: str  # The API token that unlocked it; empty while locked, or if the local owner did


class VaultStatus(VaultLock):
    """The status of the credential vault and the metadata of its entries, which can be read without unlocking it."""

    exists: bool  # Whether the mesh has a vault
    version: int  # Counts all changes of the vault
    first_revision: int  # The revision that a new entry gets
    header: str  # The encrypted vault key in base64; empty without a vault or without the scope `admin`
    entries: list[VaultEntry]  # Sorted by name
    node: str  # Id of the node that answers
    nodes: list[VaultNode]  # Sorted by name


class VaultKey(TypedDict):
    """The key that decrypts the credential vault, for CLI commands on the node's own machine."""

    key: str  # In base64; empty while locked
    unlocked_by: str  # The API token that unlocked it; empty while locked, or if the local owner did


class VaultEntryRemoved(TypedDict):
    """A removed vault entry."""

    name: str  # Name of the provider
