"""The local redirect that keeps a sign-in link out of the browser's arguments."""

import os
import socket

import pytest

from cli.browser import Redirect, open_privately

LINK = "http://127.0.0.1:6780/#code=secret"
NOBODY = 65534


def respond(server, path, owner=None):
    with socket.socket() as client:
        if owner is not None:
            os.fchown(client.fileno(), owner, -1)
        client.connect(("127.0.0.1", server.server_port))
        client.sendall(f"GET {path} HTTP/1.0\r\n\r\n".encode())
        server.handle_request()
        return b"".join(iter(lambda: client.recv(4096), b"")).decode()


def test_only_the_secret_path_leads_to_the_link():
    with Redirect(LINK) as server:
        assert "secret" not in respond(server, "/")
        assert not server.delivered.is_set()
        assert f"Location: {LINK}" in respond(server, server.path)


@pytest.mark.integration
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a socket to another user")
def test_another_user_does_not_get_the_link():
    with Redirect(LINK) as server:
        response = respond(server, server.path, owner=NOBODY)
        assert response.startswith("HTTP/1.0 403")
        assert "secret" not in response
        assert not server.delivered.is_set()


def test_a_browser_that_cannot_start_is_reported(monkeypatch):
    monkeypatch.setenv("TERM", "dumb")
    monkeypatch.setattr("webbrowser.open", lambda url: False)
    assert not open_privately(LINK)
