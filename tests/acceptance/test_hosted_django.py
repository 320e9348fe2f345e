"""A Django project without an app.yaml becomes a public app on a hosted node, with a direct database."""

from __future__ import annotations

import re
import shutil
from contextlib import closing
from pathlib import Path
from urllib.parse import urlencode

import pytest

from tests.acceptance.test_hosted import network, ok, state_of
from tests.e2e.cluster import wait_until
from tests.e2e.hosted import Service
from tests.e2e.internet import Machine, Node, missing
from tests.e2e.offline_packages import wheelhouse
from tests.e2e.outside_database import outside_database
from tests.e2e.uplink import in_the_machines_network

pytestmark = [pytest.mark.nightly, pytest.mark.skipif(bool(missing()), reason=missing())]

EXAMPLE = Path(__file__).parents[2] / "examples" / "django"
HOST = "box.onrender.example"
ADDED = f"""
untrusted: hosted
constraints: {{hosted: "true"}}
public: true
domains: [{HOST}]
env: {{ALLOWED_HOSTS: {HOST}}}
"""
BUILD_S = 600


def build(laptop: Node, *words: str) -> str:
    with laptop.begin(*words) as command:
        try:
            printed = "".join(command.communicate(timeout=BUILD_S))
        finally:
            command.kill()
    print(printed)
    assert command.returncode == 0, printed
    return printed


def log_in(visitor: Machine, url: str) -> int:
    """Send the admin's login form as a browser does, and return the status."""
    status, headers, page = visitor.fetch(f"{url}/admin/login/", headers={"Host": HOST})
    assert status == 200, page
    token = re.findall(r'name="csrfmiddlewaretoken" value="(\w+)"', page.decode())[0]
    form = urlencode({"csrfmiddlewaretoken": token, "username": "ada", "password": "lovelace"}).encode()
    sent = {"Host": HOST, "Origin": f"https://{HOST}", "Cookie": headers["set-cookie"].partition(";")[0]}
    sent["Content-Type"] = "application/x-www-form-urlencoded"
    return visitor.fetch(f"{url}/admin/login/", method="POST", body=form, headers=sent)[0]


@pytest.mark.deadline(900)
def test_a_visitor_logs_in_while_the_laptop_is_off() -> None:
    with network() as net, outside_database(net) as database:
        source, visitor = net.folder / "shop", net.machine("open")
        shutil.copytree(EXAMPLE, source, ignore=shutil.ignore_patterns("*.yaml", "__pycache__"))
        settings = source / "project" / "settings.py"
        settings.write_text(re.sub(r"(?m)^SECURE_PROXY.*", "", settings.read_text()))  # most projects lack it
        with in_the_machines_network():
            wheels = wheelhouse(net.folder / "wheels", EXAMPLE / "requirements.txt")
        laptop = net.node(net.machine("cone"), "laptop")
        laptop.environment |= wheels
        assert laptop.up().status == 0
        with closing(Service.add(net, laptop, "box")) as service:
            service.variables |= wheels
            service.prefix = net.authority.as_system_ca
            service.start()
            wait_until("the laptop has dialled", lambda: state_of(laptop, "box") == "alive")
            assert laptop.run("db", "attach", "neon", "--database", "--allow-direct", stdin=database.url()).status == 0
            ok(laptop, "init", str(source))
            written = (source / "app.yaml").read_text().replace("512Mi", "192Mi")
            written = written.replace("database: true", "database: {engine: neon, direct: true}")
            (source / "app.yaml").write_text(written + ADDED)
            assert "box is not standalone" in build(laptop, "deploy", str(source))
            create = "DJANGO_SUPERUSER_PASSWORD=lovelace python manage.py createsuperuser --noinput --username ada"
            build(laptop, "apps", "exec", "shop", "--", "sh", "-c", f"{create} --email ada@example.com")
            laptop.destroy()
            assert log_in(visitor, service.url) == 302
            assert visitor.fetch(f"{service.url}/static/admin/css/base.css", headers={"Host": HOST})[0] == 200
            assert database.ask("SELECT count(*) FROM django_session") == [(1,)]
