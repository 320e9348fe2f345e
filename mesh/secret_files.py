"""The one filter for files that must not be published: by static apps, public buckets and sites at providers.

The static file server runs from a copy of this file, so it may import only the standard library.
"""

from __future__ import annotations

import re

KEY_FILE_BYTES_MAX = 32 * 1024
"""A larger file is not examined for a private key."""

_MANIFESTS = ("app.yaml", "app.yml")
_ENV_FILE = re.compile(r"\.env(rc|[._-].*)?|.*\.env", re.IGNORECASE | re.DOTALL)
_ENV_TEMPLATE = re.compile(r"(^|[._-])(example|sample|template|tmpl|tpl|dist)(\.env)?$", re.IGNORECASE)
_KEY_STORES = (".p12", ".pfx", ".jks", ".keystore", ".ppk")
_COPY_SUFFIX = re.compile(r"(~|\.(bak|old|orig|save|gz|br))$")
_WEB_ASSET = re.compile(r"\.(html?|css|m?js|map|svg|png|jpe?g|gif|webp|avif|ico|woff2?|wasm)$", re.IGNORECASE)
_PEM_START = re.compile(rb"(\xef\xbb\xbf)?\s*(-----BEGIN |Bag Attributes)")
_PEM_KEY = re.compile(rb"-----BEGIN [A-Z0-9 ]*PRIVATE KEY")
_SERVICE_ACCOUNT_KEY = re.compile(rb'"private_key"\s*:\s*"-----BEGIN ')


def is_env_file(name: str) -> bool:
    """Return whether a file of this name usually holds secret environment variables."""
    return _ENV_FILE.fullmatch(name) is not None and _ENV_TEMPLATE.search(name) is None


def is_secret_path(path: str) -> bool:
    """Return whether a path below a published folder must not be served. This also covers `.` and `..`."""
    *folders, name = path.lower().replace("\\", "/").split("/")
    if any(segment.startswith(".") and segment != ".well-known" for segment in (*folders, name)):
        return True
    original = _COPY_SUFFIX.sub("", name)
    return original in _MANIFESTS or original.endswith(_KEY_STORES) or is_env_file(original)


def may_hold_private_key(path: str, size_bytes: int) -> bool:
    """Return whether a file must be read and passed to `holds_private_key` before it is published."""
    return 0 < size_bytes <= KEY_FILE_BYTES_MAX and _WEB_ASSET.search(path) is None


def holds_private_key(content: bytes) -> bool:
    """Recognize a PEM file with a private key, also after its certificates, and a service account's JSON file."""
    if _PEM_START.match(content):
        return _PEM_KEY.search(content) is not None
    return content.lstrip().startswith(b"{") and _SERVICE_ACCOUNT_KEY.search(content) is not None
