"""A user logs in to the Django example's admin site over HTTPS, with a certificate from a real ACME authority."""

import re
import shutil
import subprocess
import sys
from contextlib import closing
from http.cookies import SimpleCookie
from pathlib import Path
from urllib.parse import urlencode

import pytest

from tests.e2e.cluster import cluster, wait_until
from tests.e2e.pebble import needs_pebble, pebble, wait_for_certificate
from tests.e2e.uplink import FETCH_S_MAX, in_the_machines_network

pytestmark = [needs_pebble, pytest.mark.nightly]

EXAMPLE = Path(__file__).parents[2] / "examples" / "django"
DOMAIN = "tasks.example.com"


@pytest.fixture
def wheels(tmp_path):
    """Download the example's packages, because the nodes run in a network without a package index."""
    folder = tmp_path / "wheels"
    download = ["download", "--quiet", "--disable-pip-version-check", f"--dest={folder}"]
    with in_the_machines_network():
        done = subprocess.run(
            [sys.executable, "-m", "pip", *download, "-r", str(EXAMPLE / "requirements.txt")],
            capture_output=True,
            text=True,
            timeout=FETCH_S_MAX,
        )
    if done.returncode != 0:
        pytest.skip(f"the package index does not have Django: {done.stderr.strip()[-200:]}")
    return folder


def request(ca, node, cookies, path, form=None):
    """Send one request as a browser would, and keep the cookies that it sets."""
    headers = {"Cookie": "; ".join(f"{name}={cookie.value}" for name, cookie in cookies.items())}
    if form:
        headers |= {"Origin": f"https://{DOMAIN}:{ca.https_port}", "Content-Type": "application/x-www-form-urlencoded"}
    with closing(ca.connect(node, DOMAIN)) as connection:
        connection.request("POST" if form else "GET", path, urlencode(form) if form else None, headers)
        response = connection.getresponse()
        for line in response.headers.get_all("Set-Cookie", []):
            cookies.load(line)
        return response.status, response.read().decode()


def test_the_admin_login_works_through_every_node_with_one_certificate(tmp_path, wheels):
    project = shutil.copytree(EXAMPLE, tmp_path / "project")
    with (project / "app.yaml").open("a") as manifest:
        manifest.write(f"domains: [{DOMAIN}]\nenv: {{ALLOWED_HOSTS: {DOMAIN}}}\n")
    with pebble(tmp_path / "ca") as ca, cluster(tmp_path / "mesh") as mesh:
        mesh.environment.update(ca.environment, PIP_NO_INDEX="1", PIP_FIND_LINKS=str(wheels))
        first, second, third = nodes = [mesh.add(*ca.flags(number)) for number in (1, 2, 3)]
        mesh.wait_voters()
        assert first.run("secrets", "set", "DJANGO_SECRET_KEY", stdin="for this test").status == 0
        done = first.run("deploy", str(project))
        assert done.status == 0, done.out + done.err
        create = "DJANGO_SUPERUSER_PASSWORD=sesame python manage.py createsuperuser --noinput --username admin"
        done = second.run("apps", "exec", "tasks", "--", "sh", "-c", f"{create} --email admin@example.com")
        assert done.status == 0, done.out + done.err
        for node in nodes:
            wait_for_certificate(node, DOMAIN)
            wait_until("the app answers over HTTPS", lambda node=node: request(ca, node, {}, "/")[0] == 200)

        cookies = SimpleCookie()
        _, page = request(ca, first, cookies, "/admin/login/")
        token = re.search(r'name="csrfmiddlewaretoken" value="(\w+)"', page)[1]
        form = {"username": "admin", "password": "sesame", "csrfmiddlewaretoken": token, "next": "/admin/"}
        status, page = request(ca, second, cookies, "/admin/login/", form)
        assert status == 302, page
        status, page = request(ca, third, cookies, "/admin/")
        assert status == 200
        assert "Site administration" in page
        assert ca.orders() == 1
