"""The cluster state for standalone nodes: hosted nodes that start their apps from a folder in a remote's bucket.

It records what each folder holds, so any node can tell whether a bucket is behind, and any keeper of the remote can
continue another's work. A folder that is no longer used stays recorded until a keeper has emptied it.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from types import MappingProxyType

from consensus.ledger.ledger_entries import ForPart, Result
from consensus.ledger.ledger_facts import Context, Facts, done, missing, refused, usage
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, ProtocolError
from mesh.names import NodeId
from mesh.versioned import Codec, Limits

PART = "standalone"

STANDALONE_LEVEL = 26
"""The first feature level that supports standalone nodes."""

FOLDER_NAME = "[0-9a-f]{32}"

STANDALONE = Codec(Limits(total_bytes_max=1 << 26))


@dataclass(frozen=True, slots=True)
class SavedObject:
    """A source archive or a build in a bucket."""

    name: str  # the hash of a source archive, or the name that the node gave its build
    app: str  # of a build; empty for a source archive
    size_bytes: int  # of all its encrypted parts
    parts: bytes  # their 32-byte hashes, in order


@dataclass(frozen=True, slots=True)
class Contents:
    """The contents of a standalone node's folder, as its keeper last reported them."""

    digest: bytes = b""  # of the orders and package locks in the index; empty until there is one
    signer: str = ""  # the id of the node that signed the index
    objects: tuple[SavedObject, ...] = ()
    built: tuple[int, ...] = ()  # the assignment indexes of the replicas that can start without building
    is_configured: bool = False  # the node has been seen running with this folder in its variable
    problem: str = ""  # why the keeper cannot update the folder
    node_problem: str = ""  # why the node cannot read it, or why one of its builds is not saved

    @property
    def size_bytes(self) -> int:
        return sum(each.size_bytes for each in self.objects)


@dataclass(frozen=True, slots=True)
class Folder:
    """The place in a remote's bucket from which one node starts."""

    remote: str
    name: str  # random, so that it says nothing about the node
    public_url: str = ""  # of the bucket; empty if the node reads with a credential
    contents: Contents = Contents()


@STANDALONE.message("standalone.set")
@dataclass(frozen=True, slots=True)
class SetFolder:
    """The Raft entry that gives a hosted node a folder, or with None takes it away."""

    node_id: NodeId
    folder: Folder | None


@STANDALONE.message("standalone.record")
@dataclass(frozen=True, slots=True)
class RecordContents:
    node_id: NodeId
    folder: str
    contents: Contents


@STANDALONE.message("standalone.forget")
@dataclass(frozen=True, slots=True)
class ForgetFolder:
    """The Raft entry that forgets an unused folder, because it is empty or its remote is removed."""

    folder: str


@STANDALONE.message("standalone.snapshot")
@dataclass(frozen=True, slots=True)
class StandaloneSnapshot:
    nodes: tuple[tuple[NodeId, Folder], ...] = ()
    unused: tuple[tuple[str, str], ...] = ()


def for_standalone(change: SetFolder | RecordContents | ForgetFolder) -> ForPart:
    """Wrap a change about a standalone node in an entry for the cluster state's Raft log."""
    return ForPart(PART, STANDALONE.encode(change))


class StandaloneState:
    """The sub-state-machine for standalone nodes; see `consensus.fsm.parts.Part`."""

    name = PART

    def __init__(self, facts: Callable[[], Facts], hosted: Mapping[NodeId, object]) -> None:
        self._facts = facts
        self._hosted = hosted
        self._nodes: dict[NodeId, Folder] = {}
        self._unused: dict[str, str] = {}
        self.nodes: Mapping[NodeId, Folder] = MappingProxyType(self._nodes)
        self.unused: Mapping[str, str] = MappingProxyType(self._unused)
        """The remote of each folder that is to be emptied, by the folder's name."""

    def run(self, payload: bytes, context: Context) -> Result:
        if self._facts().founded.feature_level < STANDALONE_LEVEL:
            return refused("upgrade-needed", "this mesh cannot have standalone nodes yet", hint="upgrade all nodes")
        try:
            change: object = STANDALONE.decode(payload)
        except ProtocolError as error:
            return refused("unreadable", "this entry about standalone nodes cannot be read", str(error))
        match change:
            case SetFolder(node_id=node_id, folder=folder):
                return self._set(node_id, folder)
            case RecordContents(node_id=node_id, folder=name, contents=contents):
                if node_id not in self._nodes or self._nodes[node_id].name != name:
                    return missing(f"node {node_id} does not start from folder {name}")
                self._nodes[node_id] = replace(self._nodes[node_id], contents=contents)
                return done()
            case ForgetFolder(folder=name):
                self._unused.pop(name, None)
                return done()
        return refused("unreadable", f"{type(change).__name__} is not an entry about standalone nodes")

    def forget(self, node_id: NodeId) -> None:
        """Mark a node's folder, if it has one, to be emptied."""
        if (folder := self._nodes.pop(node_id, None)) is not None:
            self._unused[folder.name] = folder.remote

    def size_bytes(self, remote: str) -> int:
        """Return the size of the objects that standalone nodes have at a remote."""
        return sum(each.contents.size_bytes for each in self._nodes.values() if each.remote == remote)

    def _set(self, node_id: NodeId, folder: Folder | None) -> Result:
        if node_id not in self._hosted:
            return missing(f"no hosted node {node_id}")
        old = self._nodes.get(node_id)
        if folder is None:
            self.forget(node_id)
        elif old is not None and (old.remote, old.name) == (folder.remote, folder.name):
            self._nodes[node_id] = replace(folder, contents=old.contents)
        elif not re.fullmatch(FOLDER_NAME, folder.name):
            return usage("invalid folder", "its name must have 32 hexadecimal digits")
        elif folder.name in self._unused or any(each.name == folder.name for each in self._nodes.values()):
            return usage("invalid folder", "it has been used before")
        else:
            self.forget(node_id)
            self._nodes[node_id] = replace(folder, contents=Contents())
        return done()

    def snapshot(self, at: int) -> bytes:
        snapshot = StandaloneSnapshot(tuple(sorted(self._nodes.items())), tuple(sorted(self._unused.items())))
        return STANDALONE.encode(snapshot) if self._nodes or self._unused else b""

    def check(self, payload: bytes) -> None:
        _read(payload)

    def restore(self, payload: bytes) -> None:
        snapshot = _read(payload)
        self._nodes.clear()
        self._nodes.update(snapshot.nodes)
        self._unused.clear()
        self._unused.update(snapshot.unused)


def _read(payload: bytes) -> StandaloneSnapshot:
    try:
        return STANDALONE.decode(payload, StandaloneSnapshot) if payload else StandaloneSnapshot()
    except ProtocolError as error:
        raise DamagedError("invalid snapshot of the standalone nodes", why=str(error)) from error
