"""One mesh for the tests of this folder. They stop no node and need no special settings.

Each file begins without apps, secrets, tokens, keys, buckets, tables or labels. Events and logs of earlier files stay.
"""

from urllib.parse import quote

import pytest

from bench.meshes import scratch
from tests.e2e.cluster import cluster
from tests.e2e.removed_apps import purge_removed
from tests.e2e.sql import clear_databases


@pytest.fixture(scope="package")
def shared_mesh():
    with scratch() as folder, cluster(folder) as made:
        made.start(3)
        yield made


@pytest.fixture(scope="module")
def mesh(shared_mesh):
    """The settled nodes n1, n2 and n3."""
    yield shared_mesh
    client = shared_mesh.nodes[0].client
    for route, key in (("apps", "name"), ("secrets", "name"), ("tokens", "id"), ("s3/keys", "access_key_id")):
        for each in client.get(f"/v1/{route}")[route.rpartition("/")[2]]:
            client.delete(f"/v1/{route}/{each[key]}")
    purge_removed(shared_mesh.nodes[0])
    for bucket in client.get("/v1/buckets")["buckets"]:
        _remove_bucket(client, bucket["name"])
    for each in shared_mesh.nodes:
        if labels := client.get(f"/v1/nodes/{each.name}")["labels"]:
            client.post(f"/v1/nodes/{each.name}/labels", {"labels": [f"{key}=" for key in labels]})
    clear_databases(shared_mesh.nodes[0])
    shared_mesh.settle()


@pytest.fixture(scope="module")
def node(mesh):
    return mesh.nodes[0]


def _remove_bucket(client, name):
    for upload in client.get(f"/v1/uploads/{name}")["uploads"]:
        client.delete(f"/v1/uploads/{name}?key={quote(upload['key'], safe='')}&id={upload['id']}")
    while versions := client.get(f"/v1/versions/{name}")["versions"]:
        for each in versions:
            client.delete(f"/v1/buckets/{name}/{quote(each['key'], safe='')}?version={each['version']}")
    client.delete(f"/v1/buckets/{name}")
