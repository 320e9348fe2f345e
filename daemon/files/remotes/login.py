"""The credential vault's entry for a remote (an external storage bucket), used by the CLI and the daemon's child.

The entry holds the remote's address together with the credential, and the vault's owner signs it. A node or an API
token that changes the list of remotes therefore cannot send the credential to another server.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from dataclasses import asdict, field

from daemon.edge.standalone.location import folder_key
from mesh.dataclass import dataclass
from mesh.errors import DamagedError
from scheduler.providers.credential import Credential
from scheduler.providers.remote_entries import restored_prefix
from storage.backends.base import Backend, BackendError, open_backend
from storage.backends.settings import check_credential
from storage.maintenance.remote_inventory import CHUNKS_MAX

_CHUNK_KEY = re.compile(r"[0-9a-f]{64}")
_STANDALONE_KEY = re.compile(r"[0-9a-f]{32}/[0-9a-f]{64}")


@dataclass(frozen=True, slots=True)
class RemoteLogin:
    kind: str
    settings: dict[str, str]
    prefix: str
    credential: dict[str, str] = field(repr=False)

    def encode(self) -> str:
        return json.dumps(asdict(self), sort_keys=True)

    def is_for(self, kind: str, settings: dict[str, str], prefix: str) -> bool:
        """Check that a remote has this address. In a restored mesh, its prefix is a folder below the signed one."""
        found = re.search(r"/restored/([a-z0-9]+)/$", prefix)
        restored = restored_prefix(self.prefix, found[1]) if found else self.prefix
        return (self.kind, self.settings) == (kind, settings) and prefix in (self.prefix, restored)

    def open(self) -> Backend:
        return open_backend(self.kind, self.settings, self.credential)

    def service_endpoint(self) -> str:
        """Return the endpoint to store for the one that the user typed."""
        if self.kind != "s3":
            return self.settings["endpoint"]
        from storage.backends.s3_endpoints import service_endpoint

        return service_endpoint(self.settings, self.credential, self.prefix)

    def key_of(self, name: bytes, standalone: str = "") -> str:
        """Return the key of a chunk, or of an object in a standalone node's folder."""
        return self._folder(standalone) + name.hex()

    def standalone_keys(self, backend: Backend) -> Iterator[str]:
        """List the keys of the objects of all this mesh's standalone nodes."""
        folder = folder_key(self.prefix)
        return (each.key for each in backend.list(folder) if _STANDALONE_KEY.fullmatch(each.key, len(folder)))

    def chunks(self, backend: Backend, standalone: str = "") -> Iterator[tuple[bytes, int]]:
        """List the names and sizes of this mesh's chunks, or of the objects in a standalone node's folder.

        Any other key is ignored, and so is never deleted.
        """
        folder = self._folder(standalone)
        for count, entry in enumerate(backend.list(folder)):
            if count >= 2 * CHUNKS_MAX:
                raise too_many_objects()
            if entry.key.startswith(folder) and _CHUNK_KEY.fullmatch(entry.key, len(folder)):
                yield bytes.fromhex(entry.key[len(folder) :]), entry.size

    def hidden_keys(self, backend: Backend) -> Iterator[str]:
        """List the keys of this mesh's deleted chunks that still have versions."""
        folder = f"{self.prefix}chunks/"
        return (key for key in backend.hidden(folder) if _CHUNK_KEY.fullmatch(key, len(folder)))

    def _folder(self, standalone: str) -> str:
        return folder_key(self.prefix, standalone) if standalone else f"{self.prefix}chunks/"


def too_many_objects() -> BackendError:
    return BackendError("cannot list the remote", why=f"it lists more than {CHUNKS_MAX} objects")


def new_login(kind: str, settings: dict[str, str], prefix: str, credential: dict[str, str]) -> RemoteLogin:
    """Check the form of a credential that the user gave. Raise UsageError if it is invalid."""
    return RemoteLogin(kind, settings, prefix, check_credential(kind, credential))


def login_in(credential: Credential) -> RemoteLogin:
    try:
        found = json.loads(credential.token)
        return RemoteLogin(found["kind"], dict(found["settings"]), found["prefix"], dict(found["credential"]))
    except ValueError, LookupError, TypeError:
        what, why = f"cannot read vault entry {credential.provider}", "it holds no credential of a remote"
        raise DamagedError(what, why=why, code="vault.damaged") from None
