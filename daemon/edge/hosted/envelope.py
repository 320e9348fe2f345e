"""The text form of a hosted node's variables.

Each value is a prefix and unpadded base64url of a message with a checksum, so it needs no quoting anywhere. No error
quotes a value, because any variable may hold the key by mistake.
"""

from __future__ import annotations

import base64
import binascii
import re
from hashlib import blake2b

from daemon.edge.hosted import IDENTITY, MEMBERS, STANDALONE
from mesh.errors import ProtocolError, UpgradeNeeded, UsageError
from mesh.versioned import Codec

PREFIXES = {IDENTITY: "fci_", MEMBERS: "fcm_", STANDALONE: "fcs_"}
HINTS = {
    IDENTITY: "copy the whole value that `freecloud nodes add` printed; if it is lost, remove and add the node",
    MEMBERS: "copy the whole value that `freecloud nodes refresh NAME` prints on a trusted node",
    STANDALONE: "copy the whole value that `freecloud nodes standalone NAME --remote REMOTE` prints, or unset it",
}
CHECKSUM_BYTES = 4


def wrap(name: str, encoded: bytes) -> str:
    """Return the value of the variable that holds this message."""
    return PREFIXES[name] + base64.urlsafe_b64encode(encoded + _checksum(encoded)).decode().rstrip("=")


def unwrap[T](name: str, value: str, codec: Codec, kind: type[T]) -> T:
    """Decode the value of a variable.

    Raises:
        UsageError: The value is invalid.
        UpgradeNeeded: A newer version made it.
    """
    # A form or an env file may keep quotes, line breaks, a byte order mark, or the name in front of the value.
    text = re.sub(rf"^(export)?({'|'.join(PREFIXES)})=", "", re.sub("[\\s\"'\ufeff]", "", value))
    if not text:
        why = f"a hosted node needs it as well as {MEMBERS if name == IDENTITY else IDENTITY}"
        raise UsageError(f"{name} is not set", why=why, hint=HINTS[name])
    others = [other for other in PREFIXES if other != name]
    if swapped := [other for other in others if text.startswith(PREFIXES[other])]:
        raise UsageError(f"invalid {name}", why=f"it has the value of {swapped[0]}", hint="swap the two values")
    if not text.startswith(PREFIXES[name]):
        raise invalid(name, f"it does not start with {PREFIXES[name]}")
    if joined := [other for other in others if f"{other}=" in text]:
        raise UsageError(f"invalid {name}", why=f"it also contains {joined[0]}", hint="set two separate variables")
    text = text.removeprefix(PREFIXES[name])
    try:
        stored = base64.b64decode(text + "=" * (-len(text) % 4), altchars=b"-_", validate=True)
    except binascii.Error, ValueError:
        stored = b""
    encoded = stored[:-CHECKSUM_BYTES]
    if _checksum(encoded) != stored[len(encoded) :]:
        raise invalid(name, "it is truncated or was changed")
    try:
        return codec.decode(encoded, kind)
    except UpgradeNeeded:
        raise UpgradeNeeded(f"{name} was made by a newer version of freecloud", hint="upgrade this node") from None
    except ProtocolError:
        raise invalid(name, "its content is malformed") from None


def invalid(name: str, why: str) -> UsageError:
    return UsageError(f"invalid {name}", why=why, hint=HINTS[name])


def _checksum(encoded: bytes) -> bytes:
    return blake2b(encoded, digest_size=CHECKSUM_BYTES).digest()
