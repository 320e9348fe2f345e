"""The compose file, the Kubernetes manifests and the workflows, given to the real tools that read them."""

from __future__ import annotations

import http.client
import json
import secrets
import shutil
import ssl
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Any

import psycopg
import pytest
import yaml
from playwright.sync_api import expect

from tests.e2e import container_app, containers
from tests.e2e.browser import chromium, chromium_path, new_page
from tests.e2e.cluster import Done, freecloud, wait_until
from tests.e2e.compose import FILE, SERVICES, Compose, Podman, compose, ok, podman_with_dns, tool
from tests.e2e.containers import ROOT
from tests.e2e.isolation import ADDRESS, is_apart

pytestmark = [pytest.mark.nightly, pytest.mark.root, pytest.mark.deadline(1800)]

KUBERNETES = str(ROOT / "deploy/kubernetes")


@pytest.fixture
def folder() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="fc-", dir="/tmp") as made:
        yield Path(made)


def run(*words: str, stdin: str = "") -> Done:
    done = subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=120, cwd=ROOT)
    return Done(done.returncode, done.stdout, done.stderr)


def write_app(folder: Path) -> Path:
    (source := folder / "web").mkdir()
    shutil.copy(container_app.__file__, source / "app.py")
    (source / "app.yaml").write_text("name: web\ncommand: python app.py\nreplicas: 3\n")
    return source


def app_is_confined(host: str, port: int) -> bool:
    """Ask the app for its user, and check that it can read neither the join secret nor the node's key."""
    with closing(http.client.HTTPConnection(host, port, timeout=20)) as connection:
        path = "/?/run/join/secret,/data/node/identity,/etc/passwd"
        connection.request("GET", path, headers={"Host": f"web.localhost:{port}"})
        response = connection.getresponse()
        body = response.read()
    assert response.status == 200, body
    answer = json.loads(body)
    assert (answer["uid"] > 0, answer["readable"]) == (True, ["/etc/passwd"])
    return True


def whole_mesh(cli: Callable[..., Done]) -> str:
    """Wait until a node sees three live voters, and return the mesh's id."""

    def mesh_id() -> str:
        status = ok(cli("status", "--json")).json
        assert (status["nodes"]["alive"], len(status["quorum"]["reached"])) == (3, 3), status
        return str(status["mesh"]["id"])

    return wait_until("three voters are alive", mesh_id, 180, 2)


def test_actionlint_accepts_the_workflows() -> None:
    files = sorted(map(str, (ROOT / ".github/workflows").iterdir()))
    assert len(files) == 4
    assert ok(run(tool("actionlint"), *files)).out == ""


def test_compose_builds_the_root_dockerfile_and_publishes_only_on_loopback() -> None:
    done = ok(run(tool("docker-compose"), "--file", str(FILE), "config", "--format", "json"))
    services = done.json["services"]
    assert done.err == ""
    assert services["node1"]["build"] == {"context": str(ROOT), "dockerfile": "Dockerfile"}
    assert {port["host_ip"] for service in services.values() for port in service["ports"]} == {"127.0.0.1"}


def use_from_the_host(project: Compose, folder: Path) -> None:
    """Follow the guide: deploy an app, connect to SQL, and sign in to the dashboard."""
    token = ok(project.freecloud("node1", "auth", "tokens", "create", "host", "--scope", "admin")).out.strip()
    cli = partial(freecloud, extra={"FREECLOUD_NODE": "https://localhost:6780", "FREECLOUD_TOKEN": token}, timeout=300)
    deployed = ok(cli("deploy", "--manifest", str(write_app(folder) / "app.yaml")))
    print(deployed.out, deployed.err)
    assert "http://web.localhost:6781" in deployed.out + deployed.err
    ok(cli("db", "query", "CREATE TABLE notes AS SELECT 7 AS id"))
    password = secrets.token_hex(16)
    ok(cli("db", "query", f"CREATE ROLE me LOGIN SUPERUSER PASSWORD '{password}'"))
    with psycopg.connect("postgresql://me@localhost:6754/freecloud", password=password) as connection:
        assert connection.execute("SELECT id FROM notes").fetchall() == [(7,)]
    if chromium_path() is not None:
        with chromium() as browser, new_page(browser, ignore_https_errors=True) as page:
            for service in ("node1", "node2"):
                page.goto(ok(project.freecloud(service, "dashboard", "--print")).out.strip())
                expect(page.locator("[data-connection=live]")).to_be_attached()


def test_the_compose_file_forms_a_mesh_that_survives_new_addresses_and_a_lost_volume(folder: Path) -> None:
    with compose(folder) as project:
        project.up()
        node1 = partial(project.freecloud, "node1")
        mesh_id = whole_mesh(node1)
        use_from_the_host(project, folder)
        for port in (6781, 7781, 8781):
            wait_until("the app answers", partial(app_is_confined, "127.0.0.1", port))

        before = [project.podman.address_of(project.container(service)) for service in SERVICES]
        ok(project("exec", "-T", "node1", "rm", "/run/join/secret"))  # the next start generates another
        ok(project("stop"))
        project.up()
        assert not {project.podman.address_of(project.container(service)) for service in SERVICES} & set(before)
        assert whole_mesh(node1) == mesh_id
        wait_until("the app answers again", partial(app_is_confined, "127.0.0.1", 6781), 180)

        ok(project("down"))
        ok(project.podman("volume", "rm", f"{project.project}_node1"))
        project.up()
        assert ok(node1("status", "--json")).json["node"]["name"] == "node1-2"
        wait_until("the lost node is removed", lambda: ok(node1("nodes", "remove", "node1")), 180, 2)
        assert whole_mesh(node1) == mesh_id
        assert "7" in ok(node1("db", "query", "SELECT id FROM notes")).out


@pytest.fixture
def kubectl(folder: Path) -> Iterator[Callable[..., Done]]:
    """kubectl for a new API server, which has no nodes and no controllers."""
    etcd, server, client = tool("etcd"), tool("kube-apiserver"), tool("kubectl")
    if not is_apart():
        pytest.skip("the servers use their default ports, in a worker's own namespace; run pytest with -n")
    token, key = secrets.token_hex(16), str(folder / "accounts.key")
    (folder / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
    ok(run("openssl", "genrsa", "-out", key, "2048"))
    flags = (
        *("--etcd-servers=http://127.0.0.1:2379", "--bind-address=127.0.0.1", f"--advertise-address={ADDRESS}"),
        *(f"--cert-dir={folder}", f"--token-auth-file={folder}/tokens.csv", "--service-cluster-ip-range=10.96.0.0/24"),
        *(f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}"),
        "--service-account-issuer=https://localhost",
    )
    words = ("--server=https://127.0.0.1:6443", f"--certificate-authority={folder}/apiserver.crt", f"--token={token}")
    command = partial(run, client, *words, "--kubeconfig=/dev/null", f"--cache-dir={folder}/cache")
    with ExitStack() as stack:
        for arguments in ((etcd, f"--data-dir={folder}/etcd"), (server, *flags)):
            process = stack.enter_context(subprocess.Popen(arguments))
            stack.callback(process.kill)
        wait_until("the API server is ready", lambda: ok(command("get", "--raw", "/readyz")), 240, 1)
        yield command


def test_a_kubernetes_api_server_accepts_the_manifests(kubectl: Callable[..., Done]) -> None:
    ok(kubectl("create", "namespace", "cloud"))
    ok(kubectl("label", "namespace", "cloud", "pod-security.kubernetes.io/warn=baseline"))
    apply = ("apply", "--namespace=cloud", "--dry-run=server", "--validate=strict", "--warnings-as-errors")
    assert len(ok(kubectl(*apply, "-k", KUBERNETES)).out.splitlines()) == 4
    misspelled = ok(kubectl("kustomize", KUBERNETES)).out.replace("minReadySeconds", "minReady")
    assert "unknown field" in kubectl(*apply, "-f", "-", stdin=misspelled).err
    create = ("create", "secret", "generic", "freecloud-join", "--from-file=secret=/dev/stdin", "--output=json")
    assert list(ok(kubectl(*create, stdin=secrets.token_hex(32))).json["data"]) == ["secret"]


class Pods:
    """A double of the kubelet: runs the StatefulSet's container with podman, and performs its probes."""

    def __init__(self, podman: Podman, folder: Path) -> None:
        self.podman, self.folder, self.network = podman, folder, f"freecloud-{secrets.token_hex(4)}"
        self.set = yaml.safe_load(Path(KUBERNETES, "statefulset.yaml").read_text())
        (self.container,) = self.set["spec"]["template"]["spec"]["containers"]
        self.names = [f"{self.set['metadata']['name']}-{number}" for number in range(self.set["spec"]["replicas"])]
        self.secret = secrets.token_hex(32)

    def start(self, pod: str) -> None:
        variables: dict[str, str] = {}
        for entry in self.container["env"]:
            value = pod if entry.get("valueFrom") == {"fieldRef": {"fieldPath": "metadata.name"}} else entry["value"]
            for name, known in variables.items():
                value = value.replace(f"$({name})", known)
            variables[entry["name"]] = value
        context, limits = self.container["securityContext"], self.container["resources"]["limits"]
        assert (context["readOnlyRootFilesystem"], context["allowPrivilegeEscalation"]) == (True, False)
        options = [
            *("--read-only", "--read-only-tmpfs=false", "--security-opt=no-new-privileges", "--cap-drop=all"),
            *(f"--cap-add={name}" for name in context["capabilities"]["add"]),
            *(f"--cpus={limits['cpu']}", f"--memory={limits['memory'].removesuffix('i')}"),
            *(f"--env={name}={value}" for name, value in variables.items()),
            *(f"--volume={self._volume(pod, mount)}" for mount in self.container["volumeMounts"]),
            *(f"--network={self.network}", f"--network-alias={pod}.{self.set['spec']['serviceName']}"),
            *(f"--hostname={pod}", f"--name={self.network}-{pod}"),
        ]
        ok(self.podman("run", "--detach", "--pull=never", *options, containers.image(), *self.container["args"]))

    def _volume(self, pod: str, mount: dict[str, Any]) -> str:
        volumes = {volume["name"]: volume for volume in self.set["spec"]["template"]["spec"]["volumes"]}
        volume, path = volumes.get(mount["name"], {}), self.folder / pod / mount["name"]
        path.mkdir(parents=True, exist_ok=True)
        path.chmod(0o777 if "emptyDir" in volume else 0o755)
        for item in volume.get("secret", {}).get("items", ()):
            (path / item["path"]).write_text(self.secret)
            (path / item["path"]).chmod(volume["secret"]["defaultMode"])
        return f"{path}:{mount['mountPath']}:{'ro' if mount.get('readOnly') else 'rw'}"

    def delete(self, pod: str) -> None:
        self.podman("stop", "--ignore", "--time=45", f"{self.network}-{pod}")
        print(self.podman("logs", "--tail=15", f"{self.network}-{pod}").err)
        containers.Container(f"{self.network}-{pod}").remove()

    def address(self, pod: str) -> str:
        return self.podman.address_of(f"{self.network}-{pod}")

    def freecloud(self, pod: str, *words: str) -> Done:
        return self.podman("exec", f"{self.network}-{pod}", "freecloud", *words)

    def passes(self, pod: str, kind: str) -> bool:
        probe = self.container[f"{kind}Probe"]
        if "exec" in probe:
            return self.podman("exec", f"{self.network}-{pod}", *probe["exec"]["command"]).status == 0
        request = probe["httpGet"]
        assert request["scheme"] == "HTTPS"
        port = next(port["containerPort"] for port in self.container["ports"] if port["name"] == request["port"])
        unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        unverified.check_hostname, unverified.verify_mode = False, ssl.CERT_NONE
        with closing(http.client.HTTPSConnection(self.address(pod), port, timeout=5, context=unverified)) as connection:
            try:
                connection.request("GET", request["path"])
                return connection.getresponse().status == 200
            except OSError:
                return False

    def wait(self, pod: str, kind: str) -> None:
        wait_until(f"the {kind} probe of {pod} passes", lambda: self.passes(pod, kind), 240, 1)


@pytest.fixture
def pods(folder: Path) -> Iterator[Pods]:
    made = Pods(podman_with_dns(folder), folder)
    ok(made.podman("network", "create", made.network))
    yield made
    for pod in made.names:
        made.delete(pod)
    ok(made.podman("network", "rm", made.network))


def test_the_statefulsets_container_forms_a_mesh_and_returns_from_a_full_stop(pods: Pods, folder: Path) -> None:
    first = pods.names[0]
    cli, mesh_ids = partial(pods.freecloud, first), set()
    for is_new in (True, False):
        pods.start(first)
        pods.wait(first, "startup")
        pods.wait(first, "liveness")
        assert not pods.passes(first, "readiness")
        for pod in pods.names[1:]:
            pods.start(pod)
        for pod in pods.names:
            pods.wait(pod, "readiness")
        mesh_ids.add(whole_mesh(cli))
        if is_new:
            shutil.copytree(write_app(folder), folder / first / "tmp/web")
            ok(cli("deploy", "--manifest", "/tmp/web/app.yaml"))
            ok(cli("apps", "set", "web", "public=true"))  # only a pod's loopback is inside
            assert ok(cli("dashboard", "--print")).out.startswith("https://localhost:6780/")
        for pod in pods.names:
            wait_until("the app answers", partial(app_is_confined, pods.address(pod), 6781), 180)
        print(cli("status").out, cli("doctor").out)
        for pod in pods.names:
            pods.delete(pod)
    assert len(mesh_ids) == 1
