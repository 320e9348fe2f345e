"""Archives in an S3 bucket: the URL, the credential, and reading and writing."""

from __future__ import annotations

import argparse
import io
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import BinaryIO

from cli import output
from cli.backup import catalog
from cli.backup.archive import IteratorReader
from cli.backup.locations import S3, Location, Write
from cli.options import home_of
from cli.providers import prompts
from cli.storage.remote_names import SECRET
from daemon.client import Client
from mesh.errors import ConflictError, FreecloudError, MissingError, RefusedError, UsageError
from mesh.text_files import read_text
from storage.backends.base import CredentialRefused
from storage.backends.s3_endpoints import service_endpoint
from storage.backends.s3_streams import S3Streams, check_object_key, trusting
from storage.backends.settings import check_credential, check_settings

CA_BYTES_MAX = 1 << 20


@dataclass(frozen=True, slots=True)
class Access:
    """The settings, credential and CA certificate for one S3 bucket."""

    settings: dict[str, str]
    credential: dict[str, str] = field(repr=False)
    ca_pem: str = ""


class Prefix:
    def __init__(self, access: Access, prefix: str) -> None:
        self.access, self._prefix = access, prefix
        self._bucket = S3Streams(access.settings, access.credential, access.ca_pem)
        self.name = self._bucket.url(prefix)

    def at(self, file_name: str) -> Location:
        return Object(self._bucket, self._prefix + file_name)

    def files(self) -> dict[str, int]:
        return self._files_under(self._prefix)

    def _files_under(self, prefix: str) -> dict[str, int]:
        found = ((each.key.removeprefix(prefix), each.size) for each in self._bucket.list(prefix))
        return {name: size for name, size in found if name and "/" not in name}

    def delete(self, file_name: str) -> None:
        self._bucket.delete(self._prefix + file_name)

    def deletion_warning(self) -> str:
        return self._bucket.deletion_warning

    def discard_unfinished(self, is_abandoned: Callable[[str], bool]) -> None:
        for key, upload_id in self._bucket.unfinished(self._prefix):
            if is_abandoned(key.removeprefix(self._prefix)):
                self._bucket.abort(key, upload_id)


class SourcePrefix(Prefix):
    """An S3 key prefix from which backup archives are read.

    It also finds archives that were written below BUCKET/BUCKET/ because the endpoint URL included the bucket's name;
    see `storage.backends.s3_endpoints`.
    """

    def __init__(self, access: Access, prefix: str) -> None:
        super().__init__(access, prefix)
        self._doubled = f"{access.settings['bucket']}/{prefix}"
        self._listed: dict[str, str] = {}  # the prefix of each listed file

    def at(self, file_name: str) -> Location:
        prefix = self._listed.get(file_name, self._prefix)
        if file_name not in self._listed:
            with suppress(CredentialRefused):  # the key may be limited to one prefix; opening reports other causes
                if not self._bucket.stat(prefix + file_name) and self._bucket.stat(self._doubled + file_name):
                    prefix = self._doubled
        return Object(self._bucket, prefix + file_name)

    def files(self) -> dict[str, int]:
        """List both places, but not another mesh's archives in a folder that happens to have the bucket's name."""
        files, doubled = super().files(), {}
        meshes = {each.mesh for each in catalog.archives(files)}
        with suppress(CredentialRefused):  # the key may be limited to the prefix
            found = catalog.archives(self._files_under(self._doubled))
            doubled = {each.name: each.size_bytes for each in found if not meshes or each.mesh in meshes}
        self._listed = dict.fromkeys(doubled, self._doubled) | dict.fromkeys(files, self._prefix)
        return doubled | files


@dataclass(frozen=True, slots=True)
class Object:
    bucket: S3Streams
    key: str

    @property
    def name(self) -> str:
        return self.bucket.url(self.key)

    @contextmanager
    def create(self) -> Iterator[Write]:
        if self.bucket.stat(self.key) is not None:
            raise ConflictError(
                f"{self.name} already exists", hint="choose another name, or end it with / for a prefix"
            )
        upload = self.bucket.upload(self.key)
        try:
            yield upload.write
            upload.complete()
        except BaseException:
            try:
                upload.abort()
            except FreecloudError as error:
                output.warn(f"{error.what}, so its parts still take up space: {error.why}")
            raise

    @contextmanager
    def open(self) -> Iterator[BinaryIO]:
        if (version := self.bucket.stat(self.key)) is None:
            raise MissingError(
                f"{self.name} does not exist", hint="for the newest archive under a prefix, end it with /"
            )
        yield io.BufferedReader(IteratorReader(self.bucket.read(self.key, version)))


def resolve(options: argparse.Namespace, *, writing: bool, is_prefix: bool = False) -> tuple[Prefix, str]:
    """Return the prefix of the command's URL and the name that follows it, which may be empty."""
    bucket, prefix, name = split_url(options.location, is_prefix=is_prefix)
    given = {
        "bucket": bucket,
        "endpoint": _setting(options, "endpoint", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"),
        "region": _setting(options, "region", "AWS_REGION", "AWS_DEFAULT_REGION"),
        "allow_http": "true" if options.allow_http else "",
    }
    settings = check_settings("s3", given)
    bundle = os.environ.get("AWS_CA_BUNDLE") if settings["endpoint"].startswith("https:") else None
    access = Access(settings, _credential(options), read_text(Path(bundle), CA_BYTES_MAX) if bundle else "")
    if writing:
        _refuse_own_mesh(Client(home_of(options) / "run" / "daemon.sock"), access)
    endpoint = service_endpoint(settings, access.credential, prefix, trusting(access.ca_pem))
    if endpoint != settings["endpoint"]:
        output.note(f"using the endpoint {endpoint}, without the bucket's name")
        access = replace(access, settings=check_settings("s3", given | {"endpoint": endpoint}))
    return (Prefix if writing else SourcePrefix)(access, prefix), name


def split_url(url: str, *, is_prefix: bool) -> tuple[str, str, str]:
    """Return the bucket, the prefix with its final slash, and the rest. `is_prefix` implies that slash."""
    bucket, _, key = url[len(S3) :].partition("/")
    if not bucket or "@" in bucket or ":" in bucket:
        hint = "use s3://BUCKET/PREFIX/, and pass the host as --endpoint and the key as --access-key-id"
        raise UsageError("invalid S3 location", why="it must begin with the name of a bucket", hint=hint)
    if key:
        check_object_key(key.removesuffix("/"))
    folder, slash, name = (key.removesuffix("/") + "/" if key and is_prefix else key).rpartition("/")
    return bucket, folder + slash, name


def _setting(options: argparse.Namespace, flag: str, *variables: str) -> str:
    given: str | None = getattr(options, flag)
    if given is not None and not given.strip():  # an unset variable in a script must not select AWS
        raise UsageError(f"--{flag.replace('_', '-')} is empty")
    return given or next(filter(None, map(os.environ.get, variables)), "")


def _credential(options: argparse.Namespace) -> dict[str, str]:
    from cli.storage.remote_login import read_secret

    if not (key_id := _setting(options, "access_key_id", "AWS_ACCESS_KEY_ID")) and not prompts.can_ask():
        hint = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or pass --access-key-id and --secret-file"
        raise UsageError("an S3 access key is needed", hint=hint)
    credential = {"access_key_id": key_id or prompts.ask("Access key id:")}
    is_same_key = os.environ.get("AWS_ACCESS_KEY_ID", "") in ("", key_id)
    is_given_otherwise = options.secret_file is not None or (options.access_key_id and os.environ.get(SECRET))
    if (secret := os.environ.get("AWS_SECRET_ACCESS_KEY")) and is_same_key and not is_given_otherwise:
        credential["session_token"] = os.environ.get("AWS_SESSION_TOKEN", "")
    else:
        secret = read_secret(argparse.Namespace(secret_file=options.secret_file, service_account=None), "s3")
    return check_credential("s3", credential | {"secret_access_key": secret})


def _refuse_own_mesh(client: Client, access: Access) -> None:
    """Recognize the mesh by its access key, because its S3 port has many addresses."""
    if any(each["access_key_id"] == access.credential["access_key_id"] for each in client.get("/v1/s3/keys")["keys"]):
        why = "the access key is one of this mesh's own, so the backup would be lost with the mesh"
        hint = "use a bucket at another service, or at another mesh with a key created there"
        raise RefusedError("cannot back up a mesh into itself", why=why, hint=hint, code="backup.own-bucket")
