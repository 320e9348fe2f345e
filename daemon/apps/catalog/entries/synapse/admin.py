"""A Synapse module that applies ADMIN_USER and ADMIN_PASSWORD if they have changed, and signs that user out everywhere.

The tokens are deleted before Synapse listens. The rest needs a running server, and happens before it checks the first
password, so no sign-in sees the former one.
"""

import os
import unicodedata
from contextlib import closing

import bcrypt
import psycopg2
from synapse.module_api import LoggingTransaction, ModuleApi
from synapse.util.async_helpers import Linearizer

PASSWORD = unicodedata.normalize("NFKC", os.environ["ADMIN_PASSWORD"]).encode()[:72]  # as Synapse does


class Administrator:
    def __init__(self, config: object, api: ModuleApi) -> None:
        self.api, self.user = api, api.get_qualified_user_id(os.environ["ADMIN_USER"])
        self.server = api._hs  # the module API cannot reset a password
        self.lock = Linearizer(name="apply_password", clock=self.server.get_clock())
        with closing(psycopg2.connect(os.environ["DATABASE_URL"])) as database, database, database.cursor() as cursor:
            self.applied = is_applied(cursor, self.user)
            if not self.applied:
                delete_tokens(cursor, self.user)
        api.register_password_auth_provider_callbacks(auth_checkers={("m.login.password", ("password",)): self.apply})

    async def apply(self, *attempt: object) -> None:
        """Create or update the account. Returning None leaves the check of the password to Synapse."""
        async with self.lock.queue(self.user):
            if self.applied:
                return
            if not await self.api.check_user_exists(self.user):
                await self.api.register_user(os.environ["ADMIN_USER"], admin=True)
            hashed = bcrypt.hashpw(PASSWORD, bcrypt.gensalt()).decode()
            await self.server.get_set_password_handler().set_password(self.user, hashed, logout_devices=True)
            await self.api.run_db_interaction("record_password", record_password, self.user, hashed)
            self.applied = True


def is_applied(cursor: psycopg2.extensions.cursor, user: str) -> bool:
    cursor.execute("CREATE TABLE IF NOT EXISTS applied_password (name text, hash text)")
    cursor.execute("SELECT hash FROM applied_password WHERE name = %s", [user])
    last = cursor.fetchone()
    return last is not None and bcrypt.checkpw(PASSWORD, last[0].encode())


def delete_tokens(cursor: psycopg2.extensions.cursor, user: str) -> None:
    cursor.execute("DELETE FROM access_tokens WHERE user_id = %s", [user])
    cursor.execute("DELETE FROM refresh_tokens WHERE user_id = %s", [user])
    cursor.execute("DELETE FROM login_tokens WHERE user_id = %s", [user])
    cursor.execute("DELETE FROM pushers WHERE user_name = %s", [user])  # they send messages on to a device


def record_password(transaction: LoggingTransaction, user: str, hashed: str) -> None:
    transaction.execute("DELETE FROM applied_password")
    transaction.execute("INSERT INTO applied_password VALUES (?, ?)", [user, hashed])
