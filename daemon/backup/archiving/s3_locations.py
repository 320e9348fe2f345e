"""Archives in an S3 bucket: their URLs, and reading and writing them."""

from __future__ import annotations

import io
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from copy import copy
from dataclasses import field
from pathlib import Path
from typing import BinaryIO
from urllib.parse import quote, urlsplit

from daemon.backup.archiving import catalog
from daemon.backup.archiving.archive import IteratorReader
from daemon.backup.archiving.locations import S3, Directory, Location, Write
from daemon.base.reporting import Warn
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, FreecloudError, MissingError, UsageError
from storage.backends.base import CredentialRefused
from storage.backends.s3_streams import S3Streams, check_object_key


@dataclass(frozen=True, slots=True)
class Access:
    """The settings, credential and CA certificate for one S3 bucket."""

    settings: dict[str, str]
    credential: dict[str, str] = field(repr=False)
    ca_pem: str = ""


class Prefix:
    def __init__(self, access: Access, prefix: str, warn: Warn) -> None:
        self.access, self._prefix, self._warn = access, prefix, warn
        self._bucket = S3Streams(access.settings, access.credential, access.ca_pem)
        self.name = self._bucket.url(prefix)

    def at(self, file_name: str) -> Location:
        return Object(self._bucket, self._prefix + file_name, self._warn)

    def files(self) -> dict[str, int]:
        return self._files_under(self._prefix)

    def _files_under(self, prefix: str) -> dict[str, int]:
        found = ((each.key.removeprefix(prefix), each.size) for each in self._bucket.list(prefix))
        return {name: size for name, size in found if name and "/" not in name}

    def has(self, file_name: str) -> bool:
        key = self._prefix + file_name  # without the right to list everything, AWS refuses to read a missing key
        return any(each.key == key for each in self._bucket.list(key))

    def subdirectory(self, name: str) -> Directory:
        inner = copy(self)  # it shares the connections
        inner._prefix, inner.name = f"{self._prefix}{name}/", f"{self.name}{name}/"
        return inner

    @contextmanager
    def for_restic(self) -> Iterator[tuple[list[str], dict[str, str]]]:
        settings = self.access.settings
        if urlsplit(settings["endpoint"]).path:
            why, hint = "restic needs an endpoint without a path", "leave out --incremental"
            raise UsageError(f"cannot keep incremental backups at {settings['endpoint']}", why=why, hint=hint)
        variables = {f"AWS_{name.upper()}": value for name, value in self.access.credential.items()}
        variables["RESTIC_REPOSITORY"] = f"s3:{settings['endpoint']}/{settings['bucket']}/{quote(self._prefix)}"
        options = ["-o", "s3.bucket-lookup=path", "-o", f"s3.region={settings.get('region', 'us-east-1')}"]
        if not self.access.ca_pem:
            yield options, variables
            return
        with tempfile.TemporaryDirectory() as folder:
            (certificates := Path(folder, "ca.pem")).write_text(self.access.ca_pem, "utf-8")
            yield [*options, "--cacert", str(certificates)], variables

    def delete(self, file_name: str) -> None:
        self._bucket.delete(self._prefix + file_name)

    def discard_hidden(self) -> None:
        for key in list(self._bucket.hidden(self._prefix)):
            self._bucket.delete(key)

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

    def __init__(self, access: Access, prefix: str, warn: Warn) -> None:
        super().__init__(access, prefix, warn)
        self._doubled = f"{access.settings['bucket']}/{prefix}"
        self._listed: dict[str, str] = {}  # the prefix of each listed file

    def at(self, file_name: str) -> Location:
        prefix = self._listed.get(file_name, self._prefix)
        if file_name not in self._listed:
            with suppress(CredentialRefused):  # the key may be limited to one prefix; opening reports other causes
                if not self._bucket.stat(prefix + file_name) and self._bucket.stat(self._doubled + file_name):
                    prefix = self._doubled
        return Object(self._bucket, prefix + file_name, self._warn)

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
    warn: Warn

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
                self.warn(f"{error.what}, so its parts still take up space: {error.why}")
            raise

    @contextmanager
    def open(self) -> Iterator[BinaryIO]:
        if (version := self.bucket.stat(self.key)) is None:
            raise MissingError(
                f"{self.name} does not exist", hint="for the newest archive under a prefix, end it with /"
            )
        yield io.BufferedReader(IteratorReader(self.bucket.read(self.key, version)))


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
