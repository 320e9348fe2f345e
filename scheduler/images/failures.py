"""Turns skopeo's last words into an error that names the cause. skopeo has one exit status for all failures."""

from __future__ import annotations

import re
from collections.abc import Sequence

from mesh.errors import ExhaustedError, FailedError, FreecloudError, MissingError, RefusedError, UnavailableError

UNAUTHORIZED = "registry.unauthorized"
UNREACHABLE = "registry.unreachable"
DISK_FULL = "image.disk-full"
DAMAGED = "image.damaged"

DETAIL_CHARS_MAX = 240

_LOGGED = re.compile(r'level=(?:fatal|error) msg="(.*)"')
_CONTEXT = re.compile(
    r"(?:Error parsing image name|initializing source|reading manifest \S+ in|pinging container registry|Get|Head|Post"
    r"|authenticating creds for|logging into) \S+: ",
    re.IGNORECASE,
)
"""These parts quote names that the user chose, and an image may well be called `denied`."""

_CAUSES = {
    "disk": r"no space left on device|disk quota exceeded",
    "damaged": r"digest did not match|does not match (provided|selected|expected)|digest mismatch|size mismatch",
    "rate": r"toomanyrequests|too many requests|(?<= )429\b",
    "plain": r"HTTP response to HTTPS client",
    "tls": r"\bx509: |\btls: ",
    "proxy": r"proxyconnect|Proxy Authentication Required",
    "network": r"dial (tcp|udp)|no such host|timeout|connection re(set|fused)|\bEOF\b|\b50[0-4] ",
    "login": r"unauthorized|authentication required|access .*denied|\bdenied:|invalid username|forbidden|\b40[13] ",
    "layer": r"blob unknown|blob.*\b404 ",
    "missing": r"manifest unknown|name unknown|not found|(?<= )404\b",
}


def last_words(lines: Sequence[str]) -> str:
    """Return skopeo's fatal message, without the parts that only repeat its arguments."""
    text = next((line for line in reversed(lines) if "level=fatal" in line), lines[-1] if lines else "")
    if logged := _LOGGED.search(text):
        text = re.sub(r"\\(.)", lambda found: " " if found[1] in "nrt" else found[1], logged[1])
    return " ".join(_CONTEXT.sub("", text).split())


def explain_failure(what: str, words: str, host: str, *, has_login: bool, hidden: Sequence[str] = ()) -> FreecloudError:
    """Classify the `last_words` of a request to the registry `host`. The error begins with `what`, and quotes
    nothing of `hidden`.
    """
    cause = next((name for name, pattern in _CAUSES.items() if re.search(pattern, words, re.IGNORECASE)), "")
    for secret in hidden:
        words = words.replace(secret, "***")
    detail, login = shortened(words), f"`freecloud registry login {host}`"
    match cause:
        case "disk":
            return disk_full(what, "the node's disk is full")
        case "damaged" | "layer":
            why = "sent a layer that does not match its digest" if cause == "damaged" else "lacks one of its layers"
            return FailedError(what, why=f"{host} {why}", hint="try again, or push the image again", code=DAMAGED)
        case "rate":
            hint = "try again later" if has_login else f"try again later, or get a higher limit with {login}"
            why = f"the rate limit of {host} is reached: {detail}"
            return UnavailableError(what, why=why, hint=hint, code="registry.rate-limit")
        case "plain":
            hint = f"to allow that, restart the node with `--insecure-registries {host}`"
            return FailedError(what, why=f"{host} uses plain HTTP", hint=hint, code="registry.tls")
        case "tls":
            hint = "for a private certificate authority, restart the node with `--registry-ca FILE`"
            return FailedError(what, why=f"TLS with {host} failed: {detail}", hint=hint, code="registry.tls")
        case "proxy":
            hint = "check HTTPS_PROXY in the daemon's environment"
            return UnavailableError(what, why=f"the node's proxy failed: {detail}", hint=hint, code=UNREACHABLE)
        case "network":
            hint = "check the registry's name and the node's network"
            return UnavailableError(what, why=f"cannot reach {host}: {detail}", hint=hint, code=UNREACHABLE)
        case "login" if has_login:
            why = f"{host} rejected the stored password, or that user may not read the repository"
            return RefusedError(what, why=why, hint=f"check the name, or run {login} again", code=UNAUTHORIZED)
        case "login":
            why = f"{host} requires a login, or has no such repository"
            return RefusedError(what, why=why, hint=f"check the name, or run {login}", code=UNAUTHORIZED)
        case "missing":
            why = f"{host} has no such repository or tag"
            return MissingError(what, why=why, hint="check the name and the tag", code="image.not-found")
    return FailedError(what, why=detail, code="registry.failed")


def is_disk_full(words: str) -> bool:
    return re.search(_CAUSES["disk"], words, re.IGNORECASE) is not None


def disk_full(what: str, why: str) -> ExhaustedError:
    return ExhaustedError(what, why=why, hint="free some space on that node; see `freecloud disk`", code=DISK_FULL)


def shortened(words: str) -> str:
    """Keep the end of a long message, which has the innermost cause."""
    return words if len(words) <= DETAIL_CHARS_MAX else f"...{words[-DETAIL_CHARS_MAX:]}"
