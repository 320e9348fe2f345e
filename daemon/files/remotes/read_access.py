"""Tests the way in which a standalone node's container will read a remote. The command runs this, not the daemon."""

from __future__ import annotations

import secrets
from contextlib import closing, suppress
from urllib.parse import urlsplit

from daemon.edge.standalone.location import Location
from daemon.files.remotes.login import RemoteLogin
from mesh.errors import RefusedError
from storage.backends.base import Backend, BackendError, CredentialRefused
from storage.backends.read_only import PUBLIC, open_limited
from storage.backends.settings import check_credential, is_private_host

REQUEST_S = 30.0
WRAPPING = " \t\r\n\ufeff\"'"

HINTS = {
    "s3": "create a key that may only read this bucket, or use --public-url",
    "supabase": "use --public-url, or the project's publishable key with a policy that lets it only select",
}


def public_location(login: RemoteLogin, folder: str, url: str) -> Location:
    return Location(PUBLIC, (("url", url),), (), login.prefix, folder)


def private_location(login: RemoteLogin, folder: str, credential: dict[str, str]) -> Location:
    """Return the location for a read-only credential. Raise RefusedError if it is the remote's own."""
    if login.kind == "s3":
        credential = check_credential(login.kind, credential)
    else:
        credential = {name: value.strip(WRAPPING) for name, value in credential.items()}
    if set(credential.values()) & set(login.credential.values()):
        raise _too_strong(login, "it is the remote's own credential")
    settings, given = tuple(sorted(login.settings.items())), tuple(sorted(credential.items()))
    return Location(login.kind, settings, given, login.prefix, folder)


def is_private(location: Location) -> bool:
    """Return whether the location has a loopback or private address, which a provider's container cannot reach."""
    settings = dict(location.settings)
    return is_private_host(urlsplit(settings.get("url") or settings["endpoint"]).hostname or "")


def check_reading(login: RemoteLogin, location: Location) -> None:
    """Write a test object with the remote's credential, read it as the container will, and delete it.

    Raises:
        FreecloudError: It cannot be read, or the container's credential can change it.
    """
    key, content = location.key_of(secrets.token_bytes(32)), secrets.token_bytes(64)
    with login.open() as owner, closing(location.open(REQUEST_S)) as reader:
        owner.put(key, content)
        try:
            if reader.get(key) != content:
                why = "it did not get the object that was just written to the remote"
                hint = f"the URL of an object must be the public URL followed by /{location.prefix}..."
                hint = hint if location.kind == PUBLIC else "check that the credential may read this bucket"
                raise BackendError("the container could not read the bucket", why=why, hint=hint)
            if location.kind != PUBLIC:
                _check_read_only(login, location, owner, key)
        except BaseException:
            with suppress(BackendError):  # the first error names the cause
                owner.delete(key)
            raise
        owner.delete(key)


def _check_read_only(login: RemoteLogin, location: Location, owner: Backend, key: str) -> None:
    """Try to create a second test object and to delete the first. No other object is touched."""
    other = location.key_of(secrets.token_bytes(32))
    with open_limited(location.kind, dict(location.settings), dict(location.credential), REQUEST_S) as limited:
        with suppress(CredentialRefused):
            limited.put(other, secrets.token_bytes(64))
            owner.delete(other)
            raise _too_strong(login, "it can write to the bucket")
        with suppress(CredentialRefused):
            limited.delete(key)
    if owner.get(key) is None:
        raise _too_strong(login, "it can delete from the bucket")


def _too_strong(login: RemoteLogin, why: str) -> RefusedError:
    what = "this credential cannot be given to a container"
    return RefusedError(what, why=why, hint=HINTS[login.kind], code="standalone.not-read-only")
