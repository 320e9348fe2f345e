"""Signs a browser in with a user's name and password. From then on it renews its access with its key, as any other."""

from __future__ import annotations

import secrets

from consensus.ledger.records import ApiToken
from daemon.api.access.anonymous_body import small_body
from daemon.api.accounts.routes import BROWSER_LOGIN
from daemon.api.accounts.sign_in import open_session
from daemon.api.operations import Call
from daemon.dashboard.browser_keys import browser_name
from daemon.dashboard.sign_in_api import access_token, new_key_hash
from daemon.documents.accounts import BrowserSignedIn
from daemon.web.sign_ins import ID_PREFIX


async def sign_browser_in(call: Call) -> BrowserSignedIn:
    fields = await small_body(call, BROWSER_LOGIN)
    secret_hash = new_key_hash(call, fields)
    label = browser_name(call.request.headers.get("user-agent", ""))
    session = ApiToken(ID_PREFIX + secrets.token_hex(4), label, secret_hash, (), 0, 0)
    account = await open_session(call, fields, session)
    return {"access": await access_token(call, session.token_id), "device": account.new_device()}
