"""JupyterLab: the mark is a notebook's cell."""

from __future__ import annotations

from contextlib import contextmanager

from daemon.apps.catalog.shipped import shipped_entry


@contextmanager
def session(login, password):
    """Yield a client that has submitted the password."""
    with login.http() as http:
        http.get("/login").raise_for_status()
        http.headers["X-XSRFToken"] = http.cookies["_xsrf"]
        http.post("/login", data={"password": password})
        yield http


def write(login, mark):
    cell = {"id": "mark", "cell_type": "markdown", "metadata": {}, "source": mark}
    notebook = {"nbformat": 4, "nbformat_minor": 5, "metadata": {}, "cells": [cell]}
    with session(login, login.password) as http:
        http.put(f"/api/contents/{mark}.ipynb", json={"type": "notebook", "content": notebook}).raise_for_status()


def read(login, mark):
    with session(login, login.password) as http:
        notebook = http.get(f"/api/contents/{mark}.ipynb").raise_for_status().json()["content"]
        assert [cell["source"] for cell in notebook["cells"]] == [mark]


def check_safe(login):
    with session(login, login.password) as http:
        page = http.get("/lab").raise_for_status().text
        assert f'"appVersion": "{shipped_entry("jupyterlab").record.version}"' in page
        assert '/lab/share/jupyter/lab/static"' in page, "the browser gets the scripts of another version"
        kernel = http.post("/api/kernels", json={}).raise_for_status().json()["id"]
        http.delete(f"/api/kernels/{kernel}").raise_for_status()
    for password in ("", "wrong"):
        with session(login, password) as http:
            assert http.get("/lab").headers["location"].startswith("/login")
            assert http.get("/api/contents").status_code == 403
            for path in ("/api/kernels", "/api/terminals"):
                assert http.post(path, json={}).status_code == 403, path
            assert "new_password" not in http.get("/login").text
