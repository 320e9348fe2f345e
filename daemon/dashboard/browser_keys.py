"""Verifies a browser's public key and signature for dashboard sign-in, and derives a name like "Chrome on Linux".

The browser's code for this is in dashboard/src/session/.
"""

from __future__ import annotations

import hashlib
import json

from nacl.exceptions import BadSignatureError
from nacl.signing import VerifyKey

from mesh.errors import RefusedError, UsageError

# The first match wins: Edge also calls itself Chrome, Chrome calls itself Safari, and Android calls itself Linux.
BROWSERS = {"Edg": "Edge", "OPR/": "Opera", "Firefox/": "Firefox", "FxiOS/": "Firefox", "CriOS/": "Chrome"}
BROWSERS |= {"Chrome/": "Chrome", "Safari/": "Safari"}
SYSTEMS = {"Android": "Android", "iPhone": "iPhone", "iPad": "iPad", "CrOS": "ChromeOS", "Windows": "Windows"}
SYSTEMS |= {"Macintosh": "macOS", "Linux": "Linux"}


def browser_name(user_agent: str) -> str:
    """Return a name such as "Chrome on Linux". No text of the header gets into it."""
    browser = next((name for mark, name in BROWSERS.items() if mark in user_agent), "Browser")
    system = next((name for mark, name in SYSTEMS.items() if mark in user_agent), "")
    return f"{browser} on {system}" if system else browser


def hex_field(fields: dict[str, str], name: str, size_bytes: int) -> bytes:
    """Decode a hexadecimal field of a request."""
    text = fields[name]
    if len(text) != 2 * size_bytes or text.strip("0123456789abcdef"):
        raise UsageError(f"field {name!r} must be {2 * size_bytes} lowercase hexadecimal digits")
    return bytes.fromhex(text)


def key_hash(public_key: bytes, home_node: str, home_origin: str, domain_index: int = 0) -> bytes:
    """Hash a browser's key together with the node and the origin at which it signed in.

    That origin may be a tunnel's or a proxy's. Including it lets that one node recognize it as its own later.

    Args:
        domain_index: That of the dashboard's domain, if the origin is at one. The key is then useless once the domain
            is removed, because an app may get the name and with it the browser's storage.
    """
    content = public_key + json.dumps([home_node, home_origin, *filter(None, [domain_index])]).encode()
    return hashlib.blake2b(content, digest_size=32, person=b"freecloud-signin").digest()


def signed_message(origin: str, nonce: str) -> bytes:
    return f"freecloud sign-in\n{origin}\n{nonce}".encode()


def check_signature(public_key: bytes, origin: str, nonce: str, signature: bytes) -> None:
    try:
        VerifyKey(public_key).verify(signed_message(origin, nonce), signature)
    except BadSignatureError as error:
        raise RefusedError("the sign-in signature is not valid", code="sign-in.proof") from error
