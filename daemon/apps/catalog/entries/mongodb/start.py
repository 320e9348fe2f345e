"""Gives the user `app` the current password, and then becomes the server."""

import hashlib
import os
import subprocess
import sys
from pathlib import Path

import pymongo

PASSWORD = os.environ["MONGODB_PASSWORD"]
DATA, APPLIED = Path("data/db"), Path("data/password-hash")
SERVER = [
    "mongod", "--dbpath", str(DATA), "--quiet", "--nounixsocket",
    "--wiredTigerCacheSizeGB", str(int(os.environ["CACHE_MIB"]) / 1024),
    "--setParameter", "diagnosticDataCollectionEnabled=false",
]  # fmt: skip
if os.environ["SERVER_JAVASCRIPT"] != "yes":
    SERVER.append("--noscripting")  # before 7.0.37, a query with JavaScript can read freed memory (CVE-2026-11933)


def set_password():
    """Run the server without access control, on a socket in this app's own folder and on no port."""
    server = subprocess.Popen([*SERVER, "--bind_ip", "./setup.sock"])
    try:
        with pymongo.MongoClient("mongodb://.%2Fsetup.sock", serverSelectionTimeoutMS=1000) as client:
            while not answers(client):
                if server.poll() is not None:
                    sys.exit(f"mongod exited with status {server.returncode}")
            # A driver looks for the user in the database that its URL names, or else in admin.
            for database in (client.admin, client.app):
                command = "updateUser" if database.command("usersInfo", "app")["users"] else "createUser"
                roles = [{"role": "root", "db": "admin"}]
                database.command(command, "app", pwd=PASSWORD, roles=roles, writeConcern={"j": True})
    finally:
        server.terminate()
        server.wait()


def answers(client):
    try:
        return client.admin.command("ping")
    except pymongo.errors.ConnectionFailure:
        return False


digest = hashlib.pbkdf2_hmac("sha256", PASSWORD.encode(), b"mongodb", 100_000).hex()
if not DATA.exists() or not APPLIED.exists() or APPLIED.read_text() != digest:
    APPLIED.unlink(missing_ok=True)
    DATA.mkdir(exist_ok=True)
    set_password()
    APPLIED.write_text(digest)
os.execvp("mongod", [*SERVER, "--auth", "--bind_ip", "127.0.0.1", "--port", os.environ["PORT"], "--maxConns", "400"])
