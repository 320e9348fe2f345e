"""Adds users and signs them in over HTTP, as a client would."""

import base64
import time

from cryptography.hazmat.primitives.hashes import SHA1
from cryptography.hazmat.primitives.twofactor.totp import TOTP

from tests.e2e.cluster import Daemon
from tests.e2e.signing_client import Reply, request

PASSWORD = "correct horse battery"


def code_of(key: str, steps_ahead: int = 0) -> str:
    """Return what an authenticator app shows. A node accepts the next code too, so a test need not wait for it."""
    return TOTP(base64.b32decode(key), 6, SHA1(), 30).generate(time.time() + 30 * steps_ahead).decode()  # noqa: S303


def choose_password(node: Daemon, url: str, password: str = PASSWORD) -> Reply:
    return request(node, "POST", "/v1/sign-in/password", {"link": url.partition("#welcome=")[2], "password": password})


def add_user(node: Daemon, name: str, **rights: str) -> None:
    assert choose_password(node, node.client.post("/v1/users", {"name": name, **rights})["url"]).status == 200


def sign_in(node: Daemon, name: str, password: str = PASSWORD, *, source: str = "127.0.0.1", **more: str) -> Reply:
    return request(node, "POST", "/v1/sign-in", {"name": name, "password": password, **more}, source=source)
