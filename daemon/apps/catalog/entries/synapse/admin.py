"""A Synapse module that applies ADMIN_USER and ADMIN_PASSWORD if they have changed.

It does so before Synapse checks the first password after a start, so no sign-in sees the former one.
"""

import os
import unicodedata

import bcrypt
from synapse.module_api import LoggingTransaction, ModuleApi


class Administrator:
    def __init__(self, config: object, api: ModuleApi) -> None:
        self.api, self.applied = api, False
        api.register_password_auth_provider_callbacks(auth_checkers={("m.login.password", ("password",)): self.apply})

    async def apply(self, *attempt: object) -> None:
        """Create or update the account. Returning None leaves the check of the password to Synapse."""
        if self.applied:
            return
        user = self.api.get_qualified_user_id(os.environ["ADMIN_USER"])
        if not await self.api.check_user_exists(user):
            await self.api.register_user(os.environ["ADMIN_USER"], admin=True)
        await self.api.run_db_interaction("apply_password", apply_password, user)
        self.applied = True


def apply_password(transaction: LoggingTransaction, user: str) -> None:
    password = unicodedata.normalize("NFKC", os.environ["ADMIN_PASSWORD"]).encode()[:72]  # as Synapse does
    transaction.execute("CREATE TABLE IF NOT EXISTS applied_password (name text, hash text)")
    transaction.execute("SELECT hash FROM applied_password WHERE name = ?", [user])
    if (last := transaction.fetchone()) and bcrypt.checkpw(password, last[0].encode()):
        return
    hashed = bcrypt.hashpw(password, bcrypt.gensalt()).decode()
    transaction.execute("UPDATE users SET password_hash = ? WHERE name = ?", [hashed, user])
    transaction.execute("DELETE FROM applied_password")
    transaction.execute("INSERT INTO applied_password VALUES (?, ?)", [user, hashed])
