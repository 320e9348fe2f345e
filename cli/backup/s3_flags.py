"""Finds the endpoint and the credential of a backup's S3 location in flags, variables and prompts."""

from __future__ import annotations

import argparse
import os
from dataclasses import replace
from pathlib import Path

from cli import output
from cli.options import home_of
from cli.providers import prompts
from cli.storage.remote_names import SECRET
from daemon.backup.archiving.s3_locations import Access, Prefix, SourcePrefix, split_url
from daemon.client import Client
from mesh.errors import RefusedError, UsageError
from mesh.text_files import read_text
from storage.backends.s3_endpoints import service_endpoint
from storage.backends.s3_streams import trusting
from storage.backends.settings import check_credential, check_settings

CA_BYTES_MAX = 1 << 20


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
    return (Prefix if writing else SourcePrefix)(access, prefix, output.warn), name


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
