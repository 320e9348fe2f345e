"""The API beyond loopback: pins for the CLI, and a self-signed or the owner's certificate for everything else."""

import hashlib
import http.client
import json
import shutil
import socket
import ssl
import subprocess
import tempfile
from contextlib import closing, contextmanager
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from tests.e2e.certificates import Authority
from tests.e2e.cluster import Daemon, cluster, freecloud, wait_until
from tests.e2e.isolation import ADDRESS, is_apart

NAME = "cloud.test"
WILDCARD = ("--http", "0.0.0.0:0")


@contextmanager
def new_cluster():
    if not is_apart():
        pytest.skip("listens beyond loopback, which needs the network namespace of a pytest worker")
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with cluster(folder) as made:
            yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


@pytest.fixture
def mesh():
    with new_cluster() as made:
        yield made


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("authority"))


@pytest.fixture(scope="module")
def node(authority):
    """A node whose certificate files are symbolic links, as certbot's are."""
    live = authority.folder / "live"
    live.mkdir()
    link(live, authority.issue("first", NAME))
    with new_cluster() as made:
        yield made.add(*WILDCARD, "--names", NAME, "--tls-cert", str(live / "crt"), "--tls-key", str(live / "key"))


def link(live: Path, issued, parts=("crt", "key")) -> None:
    for part in parts:
        (live / part).unlink(missing_ok=True)
        (live / part).symlink_to(issued.certificate if part == "crt" else issued.key)


def port_of(node: Daemon) -> int:
    return int(node.addresses["http"].rpartition(":")[2])


def token_of(node: Daemon) -> str:
    return node.client.post("/v1/tokens", {"name": "test", "scopes": ["read"], "life_ms": 3_600_000})["token"]


def share_link(node: Daemon, folder: Path, content: bytes) -> str:
    (folder / "shared.bin").write_bytes(content)
    done = node.run("storage", "upload", str(folder / "shared.bin"))
    assert done.status == 0, done.err
    return node.client.post("/v1/shares", {"bucket": "files", "key": "shared.bin", "life_ms": 600_000})["url"]


def verified(node: Daemon, trusted: Path, host: str) -> ssl.SSLSocket:
    """Connect like wget or a plain OpenSSL client, which verify the certificate and send no ALPN with a name."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(trusted)
    if host == ADDRESS:
        context.set_alpn_protocols(["h2", "http/1.1"])
    return context.wrap_socket(socket.create_connection((ADDRESS, port_of(node)), timeout=60), server_hostname=host)


def served_fingerprint(node: Daemon, trusted: Path, host: str = NAME) -> str:
    with verified(node, trusted, host) as connection:
        return hashlib.sha256(connection.getpeercert(binary_form=True)).digest().hex(":").upper()


def resolving(folder: Path) -> tuple[str, ...]:
    """Return a command prefix under which NAME resolves to the node, by a hosts file in a private mount namespace."""
    # Prometheus looks up the machine's own name, and must not ask a DNS server for it.
    (folder / "hosts").write_text(f"{ADDRESS} {NAME}\n127.0.0.1 localhost {socket.gethostname()}\n")
    return ("unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', str(folder / "hosts"))


def failed_findings(node: Daemon) -> list[str]:
    findings = node.run("doctor", "--json").json["findings"]
    return [each["text"] for each in findings if not each["ok"] and "certificate" in each["text"]]


def test_a_token_pins_the_node_by_address_and_by_name(node, tmp_path):
    environment = {"FREECLOUD_TOKEN": token_of(node)}
    for host in (ADDRESS, NAME):
        url = f"https://{host}:{port_of(node)}"
        done = freecloud("status", "--json", "--node", url, extra=environment, prefix=resolving(tmp_path))
        assert done.status == 0, done.err
        assert done.json["node"]["name"] == "n1"


def test_curl_verifies_the_owners_certificate_and_downloads_a_share_link(node, authority, tmp_path):
    if shutil.which("curl") is None:
        pytest.skip("curl is not installed")
    url = share_link(node, tmp_path, b"heron")
    assert url.startswith(f"https://{NAME}:{port_of(node)}/")
    command = ["curl", "-fsS", "--noproxy", "*", "--cacert", authority.root]
    command += ["--resolve", f"{NAME}:{port_of(node)}:{ADDRESS}", url]
    done = subprocess.run(command, capture_output=True, timeout=60)
    assert done.stdout == b"heron", done.stderr


@pytest.mark.nightly
@pytest.mark.parametrize("http2", ["true", "false"])
def test_prometheus_verifies_the_owners_certificate(node, authority, tmp_path, http2):
    program = shutil.which("prometheus") or pytest.skip("Prometheus is not installed")
    job = {
        "job_name": "node",
        "scheme": "https",
        "scrape_interval": "1s",
        "enable_http2": http2 == "true",  # without HTTP/2 it sends no ALPN
        "authorization": {"credentials": token_of(node)},
        "tls_config": {"ca_file": str(authority.root)},
        "static_configs": [{"targets": [f"{NAME}:{port_of(node)}"]}],
    }
    (tmp_path / "config.yml").write_text(json.dumps({"scrape_configs": [job]}))
    flags = [f"--config.file={tmp_path}/config.yml", f"--storage.tsdb.path={tmp_path}/data"]

    def scraped() -> dict | None:
        with closing(http.client.HTTPConnection("127.0.0.1", 9090, timeout=60)) as connection:
            connection.request("GET", "/api/v1/targets")
            response = connection.getresponse()
            targets = json.load(response)["data"]["activeTargets"] if response.status == 200 else []
        return next((target for target in targets if target["health"] != "unknown"), None)

    with subprocess.Popen([*resolving(tmp_path), program, *flags, "--web.listen-address=127.0.0.1:9090"]) as process:
        try:
            target = wait_until("the first scrape", scraped)
        finally:
            process.terminate()
    assert target["health"] == "up", target["lastError"]


def test_plain_http_is_told_to_use_https(node):
    url = f"http://127.0.0.1:{port_of(node)}"
    done = freecloud("status", "--node", url, extra={"FREECLOUD_TOKEN": token_of(node)})
    assert done.status == 1
    assert "this port requires HTTPS" in done.err
    assert "use https://" in done.err


def test_a_renewed_certificate_is_served_without_a_restart(node, authority):
    before, renewed = served_fingerprint(node, authority.root), authority.issue("second", NAME)
    link(authority.folder / "live", renewed, parts=["crt"])
    (finding,) = wait_until("the mismatch is reported", lambda: failed_findings(node))
    assert "browsers get the previous certificate" in finding
    assert "does not match" in finding
    assert served_fingerprint(node, authority.root) == before
    link(authority.folder / "live", renewed, parts=["key"])
    wait_until("it is served", lambda: served_fingerprint(node, authority.root) == renewed.fingerprint)
    assert not [warning for warning in node.status()["warnings"] if "certificate" in warning]


@pytest.mark.nightly
def test_without_names_a_program_that_sends_alpn_still_gets_the_pinned_certificate(mesh):
    node = mesh.add(*WILDCARD)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # the pin replaces both checks
    context.set_alpn_protocols(["http/1.1"])
    with context.wrap_socket(socket.create_connection((ADDRESS, port_of(node)), timeout=60)) as connection:
        assert token_of(node).endswith(hashlib.sha256(connection.getpeercert(binary_form=True)).hexdigest())
    url = share_link(node, mesh.folder, b"heron")
    assert urlsplit(url).netloc == f"{ADDRESS}:{port_of(node)}"
    assert node.client.get("/v1/nodes/n1")["api_url"] == f"https://{ADDRESS}:{port_of(node)}"


@pytest.mark.nightly
def test_a_wildcard_listener_keeps_its_self_signed_certificate_and_makes_usable_links(mesh):
    node = mesh.add(*WILDCARD, "--names", NAME)
    stored = node.home / "api-cert.pem"
    fingerprint = served_fingerprint(node, stored, ADDRESS)
    assert fingerprint in node.run("doctor").out
    url = urlsplit(share_link(node, mesh.folder, b"heron"))
    assert url.netloc == f"{NAME}:{port_of(node)}"
    connection = http.client.HTTPConnection(url.netloc)
    with verified(node, stored, NAME) as connection.sock:
        connection.request("GET", f"{url.path}?{url.query}")
        assert connection.getresponse().read() == b"heron"
    assert node.client.get("/v1/nodes/n1")["api_url"] == f"https://{url.netloc}"
    node.kill_daemon()
    restarted = node.run("up", "--detach")
    assert "open the dashboard with `freecloud dashboard`" in restarted.err
    assert served_fingerprint(node, stored, ADDRESS) == fingerprint


@pytest.mark.nightly
def test_a_new_listen_address_renews_the_certificate_and_tokens_stay_valid(mesh):
    node = mesh.add(*WILDCARD)
    stored, environment = node.home / "api-cert.pem", {"FREECLOUD_TOKEN": token_of(node)}
    node.kill_daemon()
    assert node.up("--listen", "127.0.0.9:0", *WILDCARD).status == 0
    assert "127.0.0.9" in subprocess.check_output(["openssl", "x509", "-text", "-in", stored], text=True)
    done = freecloud("status", "--node", f"https://127.0.0.9:{port_of(node)}", extra=environment)
    assert done.status == 0, done.err


def test_an_unusable_flag_stops_the_start_and_is_not_remembered(mesh, authority):
    node = Daemon("n1", mesh.folder / "n1")
    mesh.nodes.append(node)
    done = node.up(*WILDCARD, *authority.issue("encrypted", NAME, password=b"secret").flags)
    assert done.status == 2
    assert "the key is encrypted" in done.err + done.out
    assert [path.name for path in node.home.iterdir()] == ["daemon.log"]


@pytest.mark.nightly
def test_a_restart_warns_about_an_expired_or_missing_certificate_and_goes_on(mesh, authority):
    expired = authority.issue("expired", NAME, days=(-90, -1))
    node = Daemon("n1", mesh.folder / "n1")
    mesh.nodes.append(node)
    assert "expired on" in " ".join(node.up(*WILDCARD, "--names", NAME, *expired.flags).json["notices"])
    assert "expired on" in failed_findings(node)[0]
    node.kill_daemon()
    expired.certificate.unlink()
    assert "browsers get a self-signed certificate" in " ".join(node.up().json["notices"])
    assert "no such file" in failed_findings(node)[0]
    assert served_fingerprint(node, node.home / "api-cert.pem")
    fixed = authority.issue("expired", NAME)
    wait_until("it is served", lambda: served_fingerprint(node, authority.root) == fixed.fingerprint)
