"""A login at a hosting provider, as stored under the provider's name in the encrypted credential vault."""

from __future__ import annotations

from dataclasses import field
from typing import Literal

from mesh.dataclass import dataclass

ROTATE_AFTER_MS = 30 * 24 * 3600 * 1000


@dataclass(frozen=True, slots=True)
class Credential:
    """A hosting provider's API or OAuth token, with its rotation state. Times are Unix milliseconds."""

    provider: str
    token: str = field(repr=False)  # an API token, or an OAuth access token
    issued_ms: int
    kind: Literal["token", "oauth"] = "token"
    account: str = ""  # for display; empty if the token has not been checked
    workspace: str = ""  # the id of the workspace, team or organization; empty for the default
    token_id: str = ""  # the provider's id of the token, if it is known
    expires_ms: int = 0  # 0 if the token does not expire, or the time is unknown
    refresh_token: str = field(default="", repr=False)
    client_id: str = ""  # the OAuth client that the tokens were issued to
    refresh_claim: str = ""  # a random id of the process that is sending the refresh token; empty if none is
    is_rotated: bool = False  # freecloud created this API token by rotation, so a logout revokes it
    rotation: str = "auto"  # one of the states in `rotation_policy`; the vault also stores it in clear
    token_name: str = ""  # the token's name at the provider, if a rotation created it
    next_name: str = ""  # the name that the latest rotation chose for its new token
    next_token: str = field(default="", repr=False)  # the new token, until it is verified
    next_token_id: str = ""
    old_token_id: str = ""  # the token to revoke after the switch; empty if its id is unknown
