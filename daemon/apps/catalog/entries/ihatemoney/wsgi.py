"""I Hate Money, with its settings."""

import os
import secrets
from contextlib import closing
from types import SimpleNamespace

import psycopg2
from flask import Config, abort, request
from ihatemoney.run import create_app
from werkzeug.security import generate_password_hash


def stored_key() -> str:
    """Return the key that signs invitations and sessions. The first start stores it in the database."""
    with closing(psycopg2.connect(os.environ["DATABASE_URL"])) as connection, connection, connection.cursor() as cursor:
        cursor.execute("CREATE TABLE IF NOT EXISTS signing_key AS SELECT %s::text AS key", [secrets.token_hex(32)])
        cursor.execute("SELECT key FROM signing_key")
        return cursor.fetchone()[0]


settings = Config(".")
settings.update(
    SITE_NAME=os.environ["SITE_NAME"],
    SQLALCHEMY_DATABASE_URI=os.environ["DATABASE_URL"],
    SQLALCHEMY_ENGINE_OPTIONS={"pool_pre_ping": True},  # reconnect after a failover
    SECRET_KEY=stored_key(),
    SESSION_COOKIE_SECURE=os.environ["PUBLIC_URL"].startswith("https:"),
    ADMIN_PASSWORD=generate_password_hash(os.environ["ADMIN_PASSWORD"], "pbkdf2"),
    ACTIVATE_ADMIN_DASHBOARD=True,
    ACTIVATE_DEMO_PROJECT=False,
    ALLOW_PUBLIC_PROJECT_CREATION=False,
    MAIL_SERVER="",
    SHOW_ADMIN_EMAIL=False,
)
settings.from_prefixed_env("IHATEMONEY")
app = create_app(SimpleNamespace(**settings))

# A new password ends all sessions, because a cookie can make its holder the administrator. Invitations stay valid.
app.session_interface.salt = f"cookie-session:{os.environ['ADMIN_PASSWORD']}"


@app.before_request
def hide_demo() -> None:
    """Keep visitors out of a project named demo, for which the program asks no code."""
    if request.path.lower().split("/")[1] == "demo":
        abort(403, "A project named demo would be open to everybody. Choose another name.")
