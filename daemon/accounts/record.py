"""A user's account as it is stored, and its changes. This module does no I/O."""

from __future__ import annotations

import hashlib
import hmac
import json
import re
import secrets
from dataclasses import asdict, field, replace

from mesh.dataclass import dataclass
from mesh.errors import UsageError

NAME = re.compile(r"[a-z0-9][a-z0-9._-]{0,31}")
LINK_LIFE_MS = 24 * 3600 * 1000


@dataclass(frozen=True, slots=True)
class Account:
    name: str
    scope: str  # as in an API token: one of its scopes, or `app:NAME` for each app, separated by spaces
    created_ms: int
    password_hash: str = field(default="", repr=False)  # Argon2id, in PHC format; "" until the link is used
    link_hash: str = field(default="", repr=False)
    link_expires_ms: int = 0
    totp_key: str = field(default="", repr=False)  # base32
    totp_step: int = 0  # the time step of the last accepted code; that one and all earlier ones are refused
    device_key: str = field(default="", repr=False)
    signed_in_ms: int = 0
    epoch: str = ""  # random, and replaced by each reset
    link_maker: str = ""  # the user who created the link; "" if no other user did
    link_maker_epoch: str = ""
    link_token: str = ""  # the id of the API token that created the link; "" if none did, or it was not recorded

    @property
    def scopes(self) -> tuple[str, ...]:
        return tuple(self.scope.split())

    def encode(self) -> bytes:
        fields = asdict(self)
        if not self.link_token:
            del fields["link_token"]  # the previous release cannot read it
        return json.dumps(fields).encode()

    @staticmethod
    def decode(content: bytes) -> Account:
        return Account(**json.loads(content))

    def with_link(
        self, mesh_id: str, now_ms: int, maker: Account | None = None, token_id: str = ""
    ) -> tuple[Account, str]:
        """Drop all credentials. Return the account and the code of a link that sets a new password."""
        code = f"{self.name}:{secrets.token_hex(24)}"
        cleared = Account(
            self.name, self.scope, self.created_ms, signed_in_ms=self.signed_in_ms, epoch=secrets.token_hex(8)
        )
        cleared = cleared.made_by(maker, token_id)
        return replace(cleared, link_hash=_link_hash(mesh_id, code), link_expires_ms=now_ms + LINK_LIFE_MS), code

    def made_by(self, maker: Account | None, token_id: str) -> Account:
        """Record the user and the API token that its link ends with."""
        if maker is None or maker.name == self.name:
            return replace(self, link_maker="", link_maker_epoch="", link_token=token_id)
        return replace(self, link_maker=maker.name, link_maker_epoch=maker.epoch, link_token=token_id)

    def has_link(self, now_ms: int, maker: Account | None = None) -> bool:
        """Check that the link has not expired, and that the user who created it was not removed or reset since."""
        has_maker = not self.link_maker or (maker is not None and maker.epoch == self.link_maker_epoch)
        return has_maker and now_ms < self.link_expires_ms

    def accepts_link(self, code: str, mesh_id: str, now_ms: int, maker: Account | None = None) -> bool:
        return hmac.compare_digest(self.link_hash, _link_hash(mesh_id, code)) and self.has_link(now_ms, maker)

    def with_password(self, password_hash: str) -> Account:
        device_key = secrets.token_hex(32)
        return replace(self, password_hash=password_hash, link_hash="", link_expires_ms=0, device_key=device_key)

    def new_device(self) -> str:
        """Return a proof that its holder has signed in before. It grants nothing but a throttle of its own."""
        return self._device(secrets.token_hex(8))

    def knows_device(self, device: str) -> bool:
        expected = self._device(device.partition(".")[0])
        return bool(self.device_key) and hmac.compare_digest(device.encode(), expected.encode())

    def _device(self, device_id: str) -> str:
        return f"{device_id}.{hmac.digest(self.device_key.encode(), device_id.encode(), 'sha256').hex()}"


def normal_name(text: str) -> str:
    """Undo what a phone's keyboard does to a name."""
    return text.strip().lower()


def checked_name(text: str) -> str:
    if not NAME.fullmatch(name := normal_name(text)):
        why = "it must be 1 to 32 of a-z, 0-9, '.', '_' and '-', and start with a letter or a digit"
        raise UsageError(f"invalid user name {text[:40]!r}", why=why)
    return name


def _link_hash(mesh_id: str, code: str) -> str:
    """Include the mesh, so that restoring a backup cannot revive a link that was used after it."""
    return hashlib.sha256(f"{mesh_id}\n{code}".encode()).hexdigest()
