"""The dashboard and share links over HTTPS. Ignoring certificate errors stands in for accepting the warning."""

import shutil
import socket
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest
from playwright.sync_api import Error, expect

from tests.acceptance.test_api_tls import WILDCARD, port_of, share_link
from tests.e2e.browser import new_page, sign_in, sign_in_link
from tests.e2e.certificates import Authority
from tests.e2e.cluster import wait_until
from tests.e2e.isolation import ADDRESS, is_apart

LIVE = "[data-connection=live]"

NGINX = """
daemon off; master_process off; pid {folder}/nginx.pid;
events {{}}
http {{
  access_log off;
  client_body_temp_path {folder}/body; proxy_temp_path {folder}/proxy; fastcgi_temp_path {folder}/fastcgi;
  uwsgi_temp_path {folder}/uwsgi; scgi_temp_path {folder}/scgi;
  server {{
    listen 127.0.0.1:443 ssl;
    ssl_certificate {issued.certificate}; ssl_certificate_key {issued.key};
    location / {{
      proxy_pass http://{upstream};
      proxy_http_version 1.1;
      proxy_set_header Host $http_host;
      proxy_set_header Upgrade $http_upgrade;
      proxy_set_header Connection $http_connection;
    }}
  }}
}}
"""


@pytest.fixture(autouse=True)
def _own_network():
    if not is_apart():
        pytest.skip("listens beyond loopback, which needs the network namespace of a pytest worker")


@pytest.fixture
def accepting(browser):
    with new_page(browser, ignore_https_errors=True) as page:
        yield page


def sockets_of(page) -> list[str]:
    urls = []
    page.on("websocket", lambda opened: urls.append(opened.url))
    return urls


def download(page, url: str) -> bytes:
    with page.expect_download() as started:
        page.evaluate("url => { location.href = url }", url)
    return Path(started.value.path()).read_bytes()


def test_a_browser_signs_in_and_downloads_after_accepting_the_self_signed_certificate(own_mesh, blank_page, accepting):
    node = own_mesh.add(*WILDCARD)
    with pytest.raises(Error, match="ERR_CERT_AUTHORITY_INVALID"):  # a warning that the user can accept
        blank_page.goto(f"https://{ADDRESS}:{port_of(node)}/")
    printed, sockets = node.run("dashboard", "--print"), sockets_of(accepting)
    assert node.client.get("/v1/certificate")["fingerprint"] in printed.err
    accepting.goto(printed.out.strip())
    expect(accepting.locator(LIVE)).to_be_attached()
    assert sockets[0].startswith(f"wss://{ADDRESS}:{port_of(node)}/")
    assert download(accepting, share_link(node, own_mesh.folder, b"\0heron")) == b"\0heron"
    accepting.goto(f"http://{ADDRESS}:{port_of(node)}/")
    expect(accepting.get_by_text("use https:// instead of http://")).to_be_visible()


@pytest.mark.nightly
@pytest.mark.parametrize("by", ["name", "address"])
def test_the_page_fails_over_between_nodes_over_https(own_mesh, accepting, by):
    nodes = [own_mesh.add(*WILDCARD, *(["--names", f"n{n}.test"] if by == "name" else [])) for n in (1, 2, 3)]
    own_mesh.wait_voters()
    hosts = [f"{f'{node.name}.test' if by == 'name' else ADDRESS}:{port_of(node)}" for node in nodes]
    sockets = sockets_of(accepting)
    sign_in(accepting, nodes[0])
    assert accepting.url.startswith(f"https://{hosts[0]}/")
    accepting.evaluate("window.notReloaded = true")
    with accepting.expect_websocket(lambda opened: hosts[0] not in opened.url):
        nodes[0].kill_daemon()
    expect(accepting.locator(LIVE)).to_be_attached()
    assert sockets[-1].startswith((f"wss://{hosts[1]}/", f"wss://{hosts[2]}/"))
    assert accepting.evaluate("window.notReloaded")


@contextmanager
def nginx(folder: Path, upstream: str):
    program = shutil.which("nginx") or pytest.skip("nginx is not installed")
    issued = Authority(folder).issue("proxy", "proxy.test")
    (folder / "nginx.conf").write_text(NGINX.format(folder=folder, issued=issued, upstream=upstream))
    with subprocess.Popen([program, "-e", "stderr", "-c", folder / "nginx.conf"]) as process:
        try:
            wait_until("nginx listens", lambda: socket.create_connection(("127.0.0.1", 443)).close() is None)
            yield
        finally:
            process.terminate()


@pytest.mark.nightly
def test_the_dashboard_works_behind_a_reverse_proxy_with_its_own_name(own_mesh, accepting, tmp_path):
    node = own_mesh.add("--names", "proxy.test")
    with nginx(tmp_path, node.addresses["http"]):
        link, sockets = sign_in_link(node), sockets_of(accepting)
        assert link.startswith("https://proxy.test/#code=")
        accepting.goto(link)
        expect(accepting.locator(LIVE)).to_be_attached()
        assert sockets[0].startswith("wss://proxy.test/")
        url = share_link(node, tmp_path, b"\0heron")
        assert url.startswith("https://proxy.test/v1/shared/")
        assert download(accepting, url) == b"\0heron"
