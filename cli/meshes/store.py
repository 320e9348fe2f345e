"""The files in which the CLI remembers meshes. A session's token is in the system's keyring, or else in the file."""

from __future__ import annotations

import json
import os
import re
import tempfile
from dataclasses import asdict, field
from pathlib import Path

from cli import keyring
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, MissingError, UsageError
from mesh.text_files import read_text

NAME = re.compile(r"[a-z0-9][a-z0-9._-]{0,127}")
_ACCOUNT = re.compile(r"mesh:[a-z0-9._:-]{1,200}")
FILE_BYTES_MAX = 64 * 1024


@dataclass(frozen=True, slots=True)
class Endpoint:
    """One way to reach a mesh's API."""

    url: str  # SCHEME://HOST:PORT
    domain: str = ""  # the name that a certificate authority must confirm; "" for a node's pinned certificate
    node: str = ""  # the id of the node, if the address was learned from the mesh


@dataclass(slots=True)
class Mesh:
    """A mesh and the session at it."""

    name: str
    url: str
    endpoints: list[Endpoint]  # the one that worked last comes first
    user: str = ""
    token: str = field(default="", repr=False)  # if it is in the keyring, "" until `session_token` has read it
    device: str = field(default="", repr=False)  # keeps others' wrong passwords from delaying the next sign-in
    expires_at: str = ""
    learned_at: float = 0.0  # when the nodes were last listed, in Unix time
    keyring_account: str = ""  # under which the keyring has the token; each session has its own
    avoids_keyring: bool = False  # the user wants the token in the file


def folder() -> Path:
    try:
        return Path(os.environ.get("XDG_CONFIG_HOME") or "~/.config", "freecloud", "meshes").expanduser()
    except RuntimeError as error:
        raise UsageError("the user's home directory is unknown", hint="set XDG_CONFIG_HOME") from error


def path_of(name: str) -> Path:
    if not NAME.fullmatch(name):
        why = "a name has lower-case letters, digits, dots, dashes and underscores"
        raise UsageError(f"invalid mesh name {name[:200]!r}", why=why, hint="see `freecloud auth meshes`")
    return folder() / f"{name}.json"


def names() -> list[str]:
    return sorted(path.stem for path in folder().glob("*.json") if NAME.fullmatch(path.stem))


def load(name: str) -> Mesh:
    """Read a mesh's file. Raises MissingError or DamagedError."""
    if not (path := path_of(name)).exists():
        hint = "see `freecloud auth meshes`, or sign in with `freecloud auth login --mesh URL`"
        raise MissingError(f"no mesh named {name} is remembered", hint=hint)
    try:
        stored = json.loads(read_text(path, FILE_BYTES_MAX))
        endpoints = [Endpoint(*(_text(each, key) for key in ("url", "domain", "node"))) for each in stored["endpoints"]]
        if not endpoints:
            raise ValueError("it has no address")
        user, token, device, expires_at = (_text(stored, key) for key in ("user", "token", "device", "expires_at"))
        mesh = Mesh(name, _text(stored, "url"), endpoints, user, token, device, expires_at, float(stored["learned_at"]))
        mesh.keyring_account = _text(stored, "keyring_account") if "keyring_account" in stored else ""
        mesh.avoids_keyring = stored.get("avoids_keyring") is True
        if mesh.keyring_account and not _ACCOUNT.fullmatch(mesh.keyring_account):
            raise ValueError("its keyring account is invalid")
        return mesh
    except (ValueError, KeyError, TypeError, OverflowError, RecursionError) as error:
        hint = "delete it, and sign in again with `freecloud auth login --mesh URL`"
        raise DamagedError(f"cannot read {path}", why="it is not a saved sign-in", hint=hint) from error


def _text(fields: dict[str, object], key: str) -> str:
    if not isinstance(value := fields[key], str):
        raise TypeError(key)
    return value


def save(mesh: Mesh) -> None:
    """Replace a mesh's file in one step."""
    path = path_of(mesh.name)
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    descriptor, temporary = tempfile.mkstemp(dir=path.parent, suffix=".new")  # with mode 0600
    try:
        with os.fdopen(descriptor, "w", encoding="utf-8") as file:
            json.dump(asdict(mesh) | {"token": _token_in_file(mesh)}, file, indent=2)
            file.flush()
            os.fsync(descriptor)
        Path(temporary).replace(path)
    finally:
        Path(temporary).unlink(missing_ok=True)


def update(mesh: Mesh) -> None:
    """Save a mesh's addresses, unless another command has signed out or in meanwhile."""
    if _is_saved(mesh):
        save(mesh)


def _is_saved(mesh: Mesh) -> bool:
    """Check whether the mesh's file still has this session."""
    if not path_of(mesh.name).exists():
        return False
    saved = load(mesh.name)
    return (saved.token, saved.keyring_account) == (_token_in_file(mesh), mesh.keyring_account)


def _token_in_file(mesh: Mesh) -> str:
    return "" if mesh.keyring_account else mesh.token


def keyring_account_for(mesh: Mesh, unlock_s: float = keyring.UNLOCK_S) -> str:
    """Put a session's token in the keyring, and return its account. Return "" if it must stay in the file."""
    account = f"mesh:{mesh.name}:{os.urandom(8).hex()}"
    return account if mesh.token and not mesh.avoids_keyring and keyring.write(account, mesh.token, unlock_s) else ""


def session_token(mesh: Mesh, unlock_s: float = keyring.UNLOCK_S) -> str:
    """Return the session's token, wherever it is.

    Raises:
        UsageError: It is in a keyring that cannot be read.
    """
    if mesh.keyring_account and not mesh.token:
        mesh.token = keyring.read(mesh.keyring_account, unlock_s)
        if not mesh.token:
            raise UsageError(
                f"cannot read the token of mesh {mesh.name} from the keyring",
                why="the keyring is locked, has lost it, or is out of reach, as under cron or SSH",
                hint=f"unlock it, set FREECLOUD_TOKEN_FILE, or run `freecloud auth login --mesh {mesh.url} "
                f"--name {mesh.name} --no-keyring`",
            )
    return mesh.token
