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
_TERRAFORM_FILES = (".tfstate", ".tfvars")
_PUBLIC_HIDDEN_NAMES = (".well-known", ".zarray", ".zattrs", ".zgroup", ".zmetadata")  # the last four are Zarr's
_COPY_SUFFIX = re.compile(r"(~|\.(bak|backup|copy|old|orig|save|gz|br|[\d_-]+))$")
_COPY_SUFFIXES_MAX = 3
_ENV_VARIANT = re.compile(r".+\.env\.[a-z]+")
_WEB_ASSET = re.compile(r"\.(html?|css|m?js|map|svg|png|jpe?g|gif|webp|avif|ico|woff2?|wasm)$", re.IGNORECASE)
_PEM_START = re.compile(rb"(\xef\xbb\xbf)?\s*(-----BEGIN |Bag Attributes)")
_PEM_KEY = re.compile(rb"-----BEGIN [A-Z0-9 ]*PRIVATE KEY")
_WHOLE_PEM_KEY = re.compile(rb"-----BEGIN [A-Z0-9 ]{0,20}PRIVATE KEY-----\s+[A-Za-z0-9+/]{60}")
_SERVICE_ACCOUNT_KEY = re.compile(rb'"private_key"\s*:\s*"-----BEGIN ')


def is_env_file(name: str) -> bool:
    """Return whether a file of this name usually holds secret environment variables."""
    return _ENV_FILE.fullmatch(name) is not None and _ENV_TEMPLATE.search(name) is None


def is_secret_path(path: str) -> bool:
    """Return whether a path below a published folder must not be served. This also covers `.` and `..`."""
    *folders, name = path.lower().replace("\\", "/").split("/")
    if any(segment.startswith(".") and segment not in _PUBLIC_HIDDEN_NAMES for segment in (*folders, name)):
        return True
    for _ in range(_COPY_SUFFIXES_MAX):
        name = _COPY_SUFFIX.sub("", name)
    if _ENV_VARIANT.fullmatch(name):  # such as prod.env.local
        return not (_WEB_ASSET.search(name) or _ENV_TEMPLATE.search(name))
    return name in _MANIFESTS or name.endswith((*_KEY_STORES, *_TERRAFORM_FILES)) or is_env_file(name)


def may_hold_private_key(path: str, size_bytes: int) -> bool:
    """Return whether a file must be read and passed to `holds_private_key` before it is published."""
    return 0 < size_bytes <= KEY_FILE_BYTES_MAX and _WEB_ASSET.search(path) is None


def holds_private_key(content: bytes) -> bool:
    """Recognize a private key in a PEM file, in other text such as a VPN profile, and in a service account's JSON."""
    if _WHOLE_PEM_KEY.search(content):
        return True
    if _PEM_START.match(content):
        return _PEM_KEY.search(content) is not None
    return content.lstrip().startswith(b"{") and _SERVICE_ACCOUNT_KEY.search(content) is not None
