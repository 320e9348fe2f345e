"""Containers of several projects on real nodes: shared and internal networks, the node's ports, and ping."""

from __future__ import annotations

import hmac
import json
import socket
import subprocess
from collections.abc import Iterator
from typing import Any

import httpx
import pytest

from bench.meshes import scratch
from tests.e2e import images, registry, udp_programs
from tests.e2e.cluster import Cluster, Daemon, Done, cluster, freecloud, wait_until
from tests.e2e.git_server import git_server
from tests.e2e.isolation import ADDRESS, ROUTER
from tests.e2e.removed_apps import purge_removed
from tests.tools.schema_check import misfits_printed
from tests.unit.scheduler_runtime.targets import FAR, remote_machine, require_own_network

MISSING = images.missing() or registry.missing()
pytestmark = pytest.mark.skipif(bool(MISSING), reason=MISSING or "")

INGRESS, LISTED, CLOSED = 18780, 18781, 18782
SHARED = {"proxy": {"external": True}}
ON_FIRST, ON_SECOND = ({"constraints": {"place": place}} for place in ("first", "second"))


@pytest.fixture(scope="module")
def git() -> Iterator[Any]:
    require_own_network()
    with scratch() as folder, git_server(folder) as made:
        yield made


@pytest.fixture(scope="module")
def mesh(git: Any) -> Iterator[Cluster]:
    with (
        scratch() as folder,
        registry.registry(folder / "registry", password=False) as server,
        cluster(folder) as made,
        remote_machine(),
    ):
        images.make_image(folder / "box")
        server.push(folder / "box", "library/box:1")
        if udp_programs.DNSMASQ is not None:
            files = {path: images.Entry(source, 0o755) for path, source in udp_programs.dnsmasq_files().items()}
            images.make_image(folder / "dns", files=files)
            server.push(folder / "dns", "library/dns:1")
        made.environment |= server.environment
        opened = ("--ingress", f"0.0.0.0:{INGRESS}", "--local-ports", str(LISTED))
        made.add(*opened, "--local-git-hosts", git.host, "--label", "place=first")
        made.add("--local-git-hosts", git.host, "--label", "place=second")
        made.settle()
        yield made


@pytest.fixture
def node(mesh: Cluster) -> Iterator[Daemon]:
    yield mesh.nodes[0]
    for project in mesh.nodes[0].client.get("/v1/projects")["projects"]:
        assert mesh.nodes[0].run("projects", "rm", project["name"]).status == 0
    purge_removed(mesh.nodes[0])


def service(page: str, **keys: Any) -> dict[str, Any]:
    script = f"echo {page} > /tmp/index.html; trap 'exit 0' TERM; httpd -f -p 80 -h /tmp & wait $$!"
    return {"image": "box:1", "command": ["sh", "-c", script], "x-freecloud": ON_FIRST, **keys}


def deploy(node: Daemon, project: str, services: dict[str, Any], networks: dict[str, Any], *flags: str) -> str:
    (folder := node.home.parent / f"source-{project}").mkdir(exist_ok=True)
    (folder / "compose.yaml").write_text(json.dumps({"name": project, "services": services, "networks": networks}))
    done = node.run("deploy", str(folder), "--compose", *flags)
    assert done.status == 0, done.out + done.err
    return done.out + done.err


def inside(node: Daemon, app: str, script: str) -> str:
    """Run a script in a container. `get` prints a page, or wget's reason."""
    get = 'get() { wget -qO- "$@" 2>&1 | sed "s/.*: //"; }'
    done = node.run("apps", "exec", app, "-n", "--", "sh", "-c", f"{get}; {script}")
    assert done.status == 0, done.out + done.err
    return done.out


def replicas(node: Daemon, app: str) -> list[tuple[str, str, int]]:
    return [(each["id"], each["node"], each["restarts"]) for each in node.client.get(f"/v1/apps/{app}")["placed"]]


def wait_for_log(node: Daemon, app: str, *lines: str) -> None:
    def has_them() -> bool:
        log = node.run("apps", "logs", app).out
        assert all(line in log for line in lines), log
        return True

    wait_until("the log has the reasons", has_them)


def test_projects_share_a_network_across_nodes_and_an_internal_service_reaches_only_its_own(node: Daemon) -> None:
    front = service("front", networks=["proxy"], read_only=True, tmpfs=["/tmp"])
    assert "the network proxy has no other project yet" in deploy(node, "edge", {"front": front}, SHARED)
    before = replicas(node, "edge-front")
    web = service("blog", networks={"proxy": {"aliases": ["www"]}, "back": {}}) | {"x-freecloud": ON_SECOND}
    services = {"web": web, "db": service("rows", networks=["back"])}
    said = deploy(node, "blog", services, SHARED | {"back": {"internal": True}})
    assert "the network proxy is shared with edge-front" in said

    script = "get web; get www; get blog-web; nslookup -type=a www 127.0.0.11 | grep -c 198.19"
    script += f"; ping -c 1 {FAR} | grep -c 'bytes from'"
    assert inside(node, "edge-front", script).split() == ["blog", "blog", "blog", "1", "1"]
    assert replicas(node, "edge-front") == before and replicas(node, "blog-web")[0][1] == "n2"
    assert inside(node, "blog-web", "get front; get db").split() == ["front", "rows"]
    script = f"get web; get {FAR}; get 10.0.2.2:{LISTED}; get front; ping -c 1 -W 1 {FAR} | grep 'bytes from'; true"
    assert inside(node, "blog-db", script).splitlines() == ["blog", *["Connection refused"] * 2, "bad address 'front'"]
    wait_for_log(node, "blog-db", f"cannot connect to {FAR}:80: the container is internal", "cannot resolve 'front'")

    status = node.run("status", "--json")
    assert not misfits_printed("status", status.out)
    assert status.json["networks"] == [{"name": "proxy", "apps": ["blog-web", "edge-front"]}]
    assert "proxy (blog-web, edge-front)" in node.run("apps", "show", "blog-web").out


@pytest.mark.nightly
def test_a_container_visits_its_node_from_outside(node: Daemon) -> None:
    public = service("open", ports=["18090:80"]) | {"x-freecloud": {"public": True, **ON_SECOND}}
    caller = service("caller", ports=["18091:80"], extra_hosts=["host.docker.internal:host-gateway"])
    assert "--local-ports" in deploy(node, "site", {"open": public, "caller": caller}, {})
    with socket.create_server(("127.0.0.1", LISTED)) as listed, socket.create_server(("", CLOSED)):
        script = f"nc host.docker.internal {LISTED} -e echo hello"
        for host in ("host.docker.internal", ADDRESS):
            script += f"; get {host}:{INGRESS}/apps/site-open/; get {host}:{INGRESS}/apps/site-caller/"
            script += f"; get {host}:18090; get {host}:18091; get {host}:{CLOSED}"
        answers = inside(node, "site-caller", script).splitlines()
        with listed.accept()[0] as arrived:
            assert arrived.recv(100) == b"hello\n"
    assert answers == ["open", "HTTP/1.1 404 Not Found", "open", "Connection refused", "Connection refused"] * 2
    reasons = f"port {CLOSED} of the node: it is closed to apps", "18091 of the node: apps count as outside visitors"
    wait_for_log(node, "site-caller", *reasons)
    assert "198.18." in inside(node, "site-open", "netstat -tn")
    assert node.status()["local_ports"] == [LISTED]


@pytest.mark.nightly
@pytest.mark.skipif(udp_programs.DNSMASQ is None, reason="needs Debian's dnsmasq-base")
def test_only_the_udp_port_of_a_public_app_answers_a_container_of_its_node(node: Daemon) -> None:
    command = [*udp_programs.DNSMASQ_COMMAND, "--port=5300"]
    lookup = f"timeout 2 busybox nslookup -type=a {udp_programs.ZONE}"
    server = {"image": "dns:1", "command": command}
    services = {
        "open": server | {"ports": ["18094:5300/udp"], "x-freecloud": {"public": True, "kind": "service", **ON_FIRST}},
        "closed": server | {"ports": ["18095:5300/udp"], "x-freecloud": ON_FIRST},
        "caller": service("caller"),
    }
    deploy(node, "udp", services, {})

    def is_answered(address: str) -> bool:
        return udp_programs.ANSWER in inside(node, "udp-caller", f"{lookup} {address}; true")

    wait_until("the public port answers", lambda: is_answered("10.0.2.2:18094") and is_answered(f"{ADDRESS}:18094"))
    from_machine = [*lookup.split(), f"{ADDRESS}:18095"]
    wait_until(
        "the other answers the machine", lambda: not subprocess.run(from_machine, capture_output=True).returncode
    )
    assert not is_answered(f"{ADDRESS}:18095")


@pytest.mark.nightly
def test_a_silent_host_gets_no_reply_to_a_ping_from_one_that_answers(node: Daemon) -> None:
    deploy(node, "monitor", {"probe": service("probe")}, {})
    script = f"ping -c 2 -W 2 {ROUTER} > /tmp/silent & ping -c 2 {FAR} > /tmp/far; wait"
    counts = inside(node, "monitor-probe", f"{script}; grep -c 'bytes from' /tmp/silent /tmp/far")
    assert counts.split() == ["/tmp/silent:0", "/tmp/far:2"]


@pytest.mark.nightly
def test_a_dns_server_is_a_member_too_and_one_that_leaves_is_refused(node: Daemon) -> None:
    dns = service("dns", networks=["proxy"], read_only=True, tmpfs=["/tmp"], ports=["53"])
    dns["command"][2] = f"httpd -p 53 || exit 1; {dns['command'][2]}"
    deploy(node, "hole", {"dns": dns, "plain": service("plain", networks=["proxy"])}, SHARED)
    deploy(node, "late", {"web": service("late", networks=["proxy"])}, SHARED)
    wait_until("the name is known", lambda: inside(node, "hole-dns", "get web") == "late\n")
    address = inside(node, "hole-plain", "nslookup -type=a web | grep -o '198.19[0-9.]*'").strip()

    node.kill_daemon()
    assert node.up().status == 0
    wait_until("the name still leads there", lambda: "late" in in_plain(node, f"wget -qO- {address}").out)
    deploy(node, "late", {"web": service("late")}, {})
    wait_until("it has left", lambda: "refused" in in_plain(node, f"wget -qO- {address}").err)
    wait_for_log(node, "hole-plain", "late-web:80: it is no longer on a network of this app")
    wait_until("the name is gone", lambda: "late" not in inside(node, "hole-dns", "cat /etc/hosts"))


def in_plain(node: Daemon, script: str) -> Done:
    return node.run("apps", "exec", "hole-plain", "-n", "--", "sh", "-c", script)


@pytest.mark.nightly
def test_an_app_token_or_a_followed_commit_cannot_join_a_network(node: Daemon, git: Any) -> None:
    manifest = "name: tool\nimage: box:1\nkind: worker\ncommand: sleep 3600\nstop: {grace: 1s}\n"
    given = manifest + "networks: [own]\ninternal: true\n"
    repository = git.repository("tool")
    repository.commit({"app.yaml": given})
    done = node.run("deploy", repository.url, "--follow", "--every", "1h")
    assert done.status == 0, done.out + done.err
    token = node.run("auth", "tokens", "create", "--app", "tool").out.strip()

    def as_token(*words: str) -> Done:
        return freecloud(*words, extra={"FREECLOUD_TOKEN": token, "FREECLOUD_NODE": f"http://{node.addresses['http']}"})

    greedy = repository.commit({"app.yaml": given.replace("[own]", "[own, proxy]")})
    for words, cause in (
        (("deploy", repository.url), "a place on the network proxy"),
        (("apps", "set", "tool", "networks=own,proxy"), "a place on the network proxy"),
        (("apps", "set", "tool", "networks={own: [db]}"), "the name db on the network own"),
        (("apps", "set", "tool", "internal=false"), "connections beyond its internal networks"),
    ):
        done = as_token(*words)
        assert (done.status, f"would give tool {cause}" in done.err) == (4, True), done.err

    def followed() -> dict[str, Any]:
        last = node.client.get("/v1/apps/tool/follow")["last"]
        assert (last["commit"], last["state"]) == (greedy, "failed"), last
        return dict(last)

    webhook, body = node.client.get("/v1/apps/tool/follow")["webhook"], b'{"ref": "refs/heads/main"}'
    signature = hmac.new(webhook["secret"].encode(), body, "sha256").hexdigest()
    httpx.post(webhook["url"], content=body, headers={"X-Hub-Signature-256": f"sha256={signature}"}, trust_env=False)
    assert "would give tool a place on the network proxy" in wait_until("the commit fails", followed)["message"]
    assert node.status()["networks"] == [{"name": "own", "apps": ["tool"]}]
    assert as_token("apps", "set", "tool", "env.A=1").status == 0
    assert node.run("apps", "remove", "tool").status == 0
