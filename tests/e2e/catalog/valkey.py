"""Valkey: the mark is a key."""

from __future__ import annotations

import socket
from urllib.parse import urlsplit

from tests.e2e.catalog import TIMEOUT_S


def replies(login, *commands):
    """Send the commands on one connection, and return their simple replies or values."""
    target = urlsplit(f"//{login.address}")
    with (
        socket.create_connection((target.hostname, target.port), TIMEOUT_S) as connection,
        connection.makefile("rb") as stream,
    ):
        found = []
        for command in commands:
            words = [word.encode() for word in command]
            connection.sendall(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(w), w) for w in words))
            line = stream.readline()
            if line.startswith(b"$") and not line.startswith(b"$-1"):
                line = stream.readline()
            found.append(line.decode().rstrip())
        return found


def write(login, mark):
    assert replies(login, ("AUTH", login.password), ("SET", f"mark:{mark}", mark)) == ["+OK", "+OK"]


def read(login, mark):
    assert replies(login, ("AUTH", login.password), ("GET", f"mark:{mark}")) == ["+OK", mark]


def check_safe(login):
    found = replies(login, ("DBSIZE",), ("AUTH", "wrong"), ("AUTH", ""), ("ACL", "SETUSER", "stranger", "on", "nopass"))
    assert [reply.split()[0] for reply in found] == ["-NOAUTH", "-WRONGPASS", "-WRONGPASS", "-NOAUTH"], found
    loading = (("RESTORE", "key", "0", ""), ("REPLICAOF", "NO", "ONE"), ("ACL", "SETUSER", "default", "+@all"))
    found = replies(login, ("AUTH", login.password), *loading)
    assert [reply.split()[0] for reply in found] == ["+OK", "-NOPERM", "-NOPERM", "-NOPERM"], found
