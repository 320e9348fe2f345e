"""Validates the settings and credential typed for an outside storage service. No I/O; errors quote no credential.

| Kind | Settings | Credential |
|---|---|---|
| s3 | `bucket`, `endpoint` (default: AWS), `region` | `access_key_id`, `secret_access_key`, optional `session_token` |
| supabase | `bucket`, `endpoint` (the project's URL) | `key` (a secret or `service_role` key) |
| firebase | `bucket`, optional `endpoint` and `token_url` | `service_account` (the text of the JSON file) |

Every kind takes `allow_http` (`true`), which permits plain HTTP to a public address. An empty value counts as absent.
Both checks return a normal form, which passes the check unchanged.
"""

from __future__ import annotations

import base64
import ipaddress
import json
import re
from collections.abc import Collection, Mapping
from urllib.parse import urlsplit

from mesh.errors import UsageError

KINDS = ("s3", "supabase", "firebase")
VALUE_CHARS_MAX = 16 * 1024

GOOGLE_STORAGE_URL = "https://storage.googleapis.com"
GOOGLE_TOKEN_URL = "https://oauth2.googleapis.com/token"

_SETTINGS = {"s3": ("region",), "supabase": (), "firebase": ("token_url",)}
_CREDENTIALS = {
    "s3": ("access_key_id", "secret_access_key", "session_token"),
    "supabase": ("key",),
    "firebase": ("service_account",),
}
_WRAPPING = " \t\r\n\u00a0\u200b\ufeff\"'“”‘’"
_PRIVATE_NETWORKS = ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7")
_REGION_IN_HOST = r"s3[.-](?:dualstack\.)?([a-z0-9-]+)\.(?:amazonaws\.com|backblazeb2\.com|wasabisys\.com|scw\.cloud)"


def check_settings(kind: str, settings: Mapping[str, str]) -> dict[str, str]:
    """Check the settings and fill in their defaults. The result holds no secret."""
    _check_kind(kind)
    given = _cleaned(kind, settings, ("bucket", "endpoint", "allow_http", *_SETTINGS[kind]))
    if given.get("allow_http", "true") not in ("true", "false"):
        raise UsageError("invalid allow_http", why="it must be true or false")
    allow_http = given.get("allow_http") == "true"
    checked = {"bucket": _bucket(given.get("bucket", ""))}
    if kind == "s3":
        checked |= _s3_location(given, allow_http)
    elif kind == "supabase":
        checked["endpoint"] = _supabase_url(given.get("endpoint", ""), allow_http)
    else:
        checked["endpoint"] = check_url("endpoint", given.get("endpoint", GOOGLE_STORAGE_URL), allow_http)
        if "token_url" in given:
            checked["token_url"] = check_url("token URL", given["token_url"], allow_http)
    return {**checked, "allow_http": "true"} if allow_http else checked


def check_credential(kind: str, credential: Mapping[str, str]) -> dict[str, str]:
    """Check the form of a credential, and return only the parts that the backend needs."""
    _check_kind(kind)
    given = _cleaned(kind, credential, _CREDENTIALS[kind])
    for name in _CREDENTIALS[kind]:
        if name not in given and name != "session_token":
            raise UsageError(f"the {kind} remote has no {name.replace('_', ' ')}")
    if kind == "firebase":
        return {"service_account": _service_account(given["service_account"])}
    for name, value in given.items():
        if not re.fullmatch(r"[!-~]+", value) or (name == "access_key_id" and re.search("[/,]", value)):
            why = "it has spaces or characters that no key has"
            raise UsageError(f"invalid {name.replace('_', ' ')}", why=why, hint="copy it again")
    if kind == "supabase" and _is_public_supabase_key(given["key"]):
        hint = "use a secret key or the service_role key, from the project's API settings"
        raise UsageError("invalid key", why="it is the project's public key", hint=hint)
    return given


def check_url(name: str, url: str, allow_http: bool) -> str:
    """Check a base URL and return it without a final `/`. A URL without a scheme gets `https://`."""
    what = f"invalid {name}"
    try:
        parts = urlsplit(url if "://" in url else f"https://{url}")
        host = parts.hostname or ""
        is_valid = parts.port != 0 and re.fullmatch(r"[!-~]+", url) and re.fullmatch(r"[a-z0-9_.:-]+", host)
        host.encode("idna")
        if ":" in host or "[" in parts.netloc:
            ipaddress.IPv6Address(host)
    except ValueError:
        is_valid = False
    if not is_valid or parts.scheme not in ("http", "https"):
        raise UsageError(what, why="it must be an https:// or http:// URL with a host, in ASCII and without spaces")
    if "@" in parts.netloc or parts.query or parts.fragment:
        raise UsageError(what, why="it must not have a user, a password, a query or a fragment")
    if parts.scheme == "http" and not allow_http and not is_private_host(host):
        why = f"plain HTTP to {host} would expose the requests, and it is not a loopback or private address"
        raise UsageError(what, why=why, hint="use https://, or pass --allow-http")
    if not re.fullmatch(r"(/[A-Za-z0-9_~-][A-Za-z0-9._~-]*)*/*", parts.path):
        raise UsageError(what, why="its path may have only letters, digits, `.`, `_`, `~` and `-`")
    authority = f"[{host}]" if ":" in host else host
    if parts.port not in (None, 443 if parts.scheme == "https" else 80):
        authority += f":{parts.port}"
    return f"{parts.scheme}://{authority}{parts.path.rstrip('/')}"


def is_private_host(host: str) -> bool:
    """Tell whether a host is `localhost`, or a loopback or private address. Other names could resolve to anything."""
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return host == "localhost"
    return address.is_loopback or any(address in ipaddress.ip_network(each) for each in _PRIVATE_NETWORKS)


def _check_kind(kind: str) -> None:
    if kind not in KINDS:
        raise UsageError("unknown kind of remote", hint=f"use one of {', '.join(KINDS)}")


def _cleaned(kind: str, values: Mapping[str, str], known: Collection[str]) -> dict[str, str]:
    """Drop empty values, and the blanks, quotes and byte order marks that come with pasted text."""
    cleaned = {}
    for name, value in values.items():
        if not isinstance(value, str) or len(value) > VALUE_CHARS_MAX:
            raise UsageError(f"invalid {name[:40]!r}", why=f"it must be text of at most {VALUE_CHARS_MAX} characters")
        if text := value.strip(_WRAPPING):
            if name not in known:
                raise UsageError(f"{name[:40]!r} does not apply to a remote of kind {kind}")
            cleaned[name] = text
    return cleaned


def _bucket(text: str) -> str:
    name = re.sub(r"^(s3|gs)://", "", text).rstrip("/ ")
    if not name:
        raise UsageError("the remote has no bucket", hint="pass --bucket with the name of an existing bucket")
    if not re.fullmatch(r"[A-Za-z0-9_][A-Za-z0-9 ._-]{0,221}", name):
        raise UsageError("invalid bucket name", why="it may have letters, digits, `.`, `_` and `-`, and no folder")
    return name


def _s3_location(given: Mapping[str, str], allow_http: bool) -> dict[str, str]:
    region = given.get("region", "")
    if not re.fullmatch(r"[A-Za-z0-9_-]{0,63}", region):
        raise UsageError("invalid region", hint="example: eu-central-1")
    default = f"https://s3.{region or 'us-east-1'}.amazonaws.com"
    endpoint = check_url("endpoint", given.get("endpoint", default), allow_http)
    named = re.fullmatch(_REGION_IN_HOST, urlsplit(endpoint).hostname or "")
    return {"endpoint": endpoint, "region": region or (named[1] if named else "us-east-1")}


def _supabase_url(text: str, allow_http: bool) -> str:
    """Return the project's URL, given that URL, the URL of one of its APIs, or the project's id."""
    if not text:
        raise UsageError("the supabase remote has no endpoint", hint="example: https://PROJECT.supabase.co")
    if project := re.fullmatch(r"(?:https://supabase\.com/dashboard/project/)?([a-z]{20})(/.*)?", text):
        text = f"https://{project[1]}.supabase.co"
    return re.sub(r"/(storage|rest)/v1(/s3)?$", "", check_url("endpoint", text, allow_http))


def _is_public_supabase_key(key: str) -> bool:
    try:
        return bool(json.loads(base64.urlsafe_b64decode(key.split(".")[1] + "=="))["role"] == "anon")
    except ValueError, LookupError, TypeError, RecursionError:
        return key.startswith("sb_publishable_")


def _service_account(text: str) -> str:
    what = "invalid service account file"
    hint = "in the Firebase console, open Project settings, Service accounts, and generate a private key"
    try:
        found = json.loads(text)
    except ValueError, RecursionError:
        raise UsageError(what, why="it is not JSON", hint=hint) from None
    if not isinstance(found, dict) or found.get("type") != "service_account":
        raise UsageError(what, why='it lacks "type": "service_account"', hint=hint)
    for name in ("client_email", "private_key"):
        if not isinstance(found.get(name), str) or not found[name]:
            raise UsageError(what, why=f"it has no {name}", hint=hint)
    if not re.search(r"-----BEGIN (RSA )?PRIVATE KEY-----", found["private_key"]):
        raise UsageError(what, why="its private_key is not an unencrypted PEM key", hint=hint)
    names = ("type", "client_email", "private_key", "private_key_id", "token_uri")
    return json.dumps({name: found[name] for name in names if isinstance(found.get(name), str)})
