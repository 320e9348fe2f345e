"""OAuth logins at hosting providers (PKCE, device flow, Netlify tickets), and token refresh and revocation."""

from __future__ import annotations

from mesh.errors import FreecloudError, RefusedError

LOGIN_EXPIRED = "provider.login-expired"


def login_expired(name: str, title: str) -> FreecloudError:
    hint = f"run `freecloud auth login --provider {name}`"
    return RefusedError(f"the {title} login has expired or was revoked", hint=hint, code=LOGIN_EXPIRED)
