"""WordPress and MariaDB deploy from a compose file, and keep their data through a redeploy, a drain and a restore."""

from __future__ import annotations

import http.client
import random
import subprocess
import xmlrpc.client
from contextlib import closing, contextmanager
from urllib.parse import urlencode, urlsplit

import pytest

from bench.meshes import scratch
from cli.backup.passphrase import VARIABLE
from tests.e2e import containers, debian_images, images
from tests.e2e import registry as registries
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.isolation import is_apart
from tests.tools.restic import require_restic

pytestmark = [pytest.mark.nightly, pytest.mark.deadline(3600)]

COMPOSE = """\
services:
  db:
    image: mariadb:10.11
    command: --innodb-buffer-pool-size=32M
    restart: always
    volumes:
      - db_data:/var/lib/mysql
    environment:
      - MYSQL_ROOT_PASSWORD=${ROOT_PASSWORD}
      - MYSQL_DATABASE=wordpress
      - MYSQL_USER=wordpress
      - MYSQL_PASSWORD=${DB_PASSWORD}
    expose:
      - 3306
  wordpress:
    image: wordpress:latest
    ports:
      - 8081:80
    restart: always
    depends_on: [db]
    environment:
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_USER: wordpress
      WORDPRESS_DB_PASSWORD: ${DB_PASSWORD}
      WORDPRESS_DB_NAME: wordpress
      EDITION: ${EDITION}
volumes:
  db_data:
"""

HOST = "blog-wordpress.localhost"
APPS = ("blog-db", "blog-wordpress")
LOGIN = ("editor", "a long password for the test")
WAIT_S = 300


def run(node, *words):
    """Run a command without the usual time limit, because the images are large."""
    command = node.begin(*map(str, words))
    out, err = command.communicate()
    print(words, out, err, sep="\n")
    assert command.returncode == 0, out + err
    return out


def request(node, path, body=None, kind=""):
    with closing(http.client.HTTPConnection(node.addresses["ingress"], timeout=WAIT_S)) as connection:
        headers = {"Host": HOST, **({"Content-Type": kind} if kind else {})}
        connection.request("GET" if body is None else "POST", path, body, headers)
        response = connection.getresponse()
        return response.status, response.read()


def read(node, path):
    def answered():
        status, body = request(node, path)
        assert status == 200, (status, body[-500:])
        return body

    return wait_until(f"WordPress answers {path} through {node.name}", answered, WAIT_S, 0.5)


def install(node):
    read(node, "/wp-admin/install.php")
    user, password = LOGIN
    form = {"weblog_title": "A blog", "user_name": user, "admin_email": "editor@example.com"}
    form |= {"admin_password": password, "admin_password2": password}
    status, body = request(node, "/wp-admin/install.php?step=2", urlencode(form), "application/x-www-form-urlencoded")
    assert status == 200 and b"Success!" in body, body[-2000:]


def call(node, method, content):
    status, body = request(node, "/xmlrpc.php", xmlrpc.client.dumps((1, *LOGIN, content), method).encode(), "text/xml")
    assert status == 200, body[-2000:]
    return xmlrpc.client.loads(body)[0][0]


def publish(node, title):
    """Write a post and upload a file. Return the path of each with what it must contain."""
    content = random.Random(title).randbytes(200_000).hex().encode()
    upload = call(node, "wp.uploadFile", {"name": f"{title}.txt", "type": "text/plain", "bits": content})
    text = f"This was written {title}."
    post = call(node, "wp.newPost", {"post_title": title, "post_content": text, "post_status": "publish"})
    return {f"/?rest_route=/wp/v2/posts/{post}": text.encode(), urlsplit(upload["url"]).path: content}


def check(nodes, published):
    for node in nodes:
        for path, content in published.items():
            assert content in read(node, path)


def volume_nodes(node):
    return {each["app"]: each["node"] for each in node.client.get("/v1/volumes")["volumes"]}


def deploy(node, project, edition):
    (project / ".env").write_text(f"ROOT_PASSWORD=root-secret\nDB_PASSWORD=db-secret\nEDITION={edition}\n")
    run(node, "deploy", "--compose", project / "compose.yaml")


@contextmanager
def new_mesh(**environment):
    with scratch() as folder, cluster(folder) as mesh:
        mesh.environment |= {VARIABLE: "correct horse battery staple", **environment}
        mesh.start(3)
        yield mesh


def test_a_post_and_an_upload_survive_a_redeploy_a_drain_and_a_restore(tmp_path):
    if lack := images.missing() or registries.missing() or containers.missing():
        pytest.skip(lack)
    if not is_apart():
        pytest.skip("needs its own network: run with -n")
    require_restic()
    (project := tmp_path / "blog").mkdir()
    (project / "compose.yaml").write_text(COMPOSE)
    backup = tmp_path / "mesh.fcbackup"
    with registries.registry(tmp_path / "registry") as registry:
        for name, archive in {"mariadb:10.11": debian_images.mariadb(), "wordpress": debian_images.wordpress()}.items():
            copy = ("copy", "--quiet", "--dest-compress", "--dest-compress-level=1", f"docker-archive:{archive}")
            subprocess.run(["skopeo", *copy, f"dir:{tmp_path / 'layout'}"], check=True)
            registry.push(tmp_path / "layout", f"library/{name}")
        with new_mesh(**registry.environment) as mesh:
            registry.login(node := mesh.nodes[0])
            deploy(node, project, 1)
            install(node)
            published = publish(node, "first")
            check(mesh.nodes, published)
            for app, server, user in zip(APPS, ("mariadbd", "apache2"), ("mysql", "www-data"), strict=True):
                assert user in run(node, "apps", "exec", app, "--", "ps", "-C", server, "-o", "user=").split()

            deploy(node, project, 2)
            assert run(node, "apps", "exec", "blog-wordpress", "--", "printenv", "EDITION").strip() == "2"
            check(mesh.nodes, published)
            published |= publish(node, "after-the-redeploy")
            registry.stop()

            before = volume_nodes(node)
            for app in APPS:
                if (name := volume_nodes(node)[app]) == before[app]:
                    run(node, "nodes", "drain", name, "--wait")
            assert all(volume_nodes(node)[app] != before[app] for app in APPS)
            check(mesh.nodes, published)
            published |= publish(node, "after-the-drain")
            run(node, "backup", "create", backup)

    with new_mesh() as mesh:
        run(node := mesh.nodes[0], "backup", "restore", backup)
        check(mesh.nodes, published)
        check(mesh.nodes, publish(node, "after-the-restore"))
        assert [each["name"] for each in node.client.get("/v1/projects")["projects"]] == ["blog"]
