"""The keys of app.yaml for containers, processes, servers, folders and access rules."""

from __future__ import annotations

from mesh.errors import FreecloudError
from scheduler.manifest.manifest import decode_manifest, encode_manifest
from scheduler.manifest.manifest_reader import parse as parse_manifest

PROCESS, CONTAINER = b"name: web\ncommand: x\n", b"name: web\nimage: a:1\n"
EXAMPLES = (
    PROCESS + b"processes: {worker: a, clock: {command: b, replicas: 1}}\nredis: true\nlisten: auto\n",
    PROCESS + b"mongodb: true\nmysql: true\nserver_variables: {A: mongodb.url}\nlisten: 3000\nroot: dist\n",
    PROCESS + b"folders: {media: /srv/media:ro}\nnode: n1\nresources: {memory: 1Gi, memory_reserved: auto}\n",
    PROCESS + b"http: {allow: [inside, 203.0.113.0/24], password: A, keep_path: true}\ndomains: ['*.a.example/b']\n",
    PROCESS + b"database: {engine: postgres, extensions: [vector], locale: en-US}\nraise_versions: true\n",
    *(PROCESS + b"bucket: media\nshares_data_with: [%b]\n" % each for each in (b"shop", b"'?'")),
    PROCESS + b"install: package.json\nalso_install: [client/package.json]\nkind: auto\n",
    CONTAINER + b"port: 80\npublish: {'[2001:db8::1]:53/udp': 53, '127.0.0.1:5432': 5432}\nfolders: {/a: /srv/a}\n",
    CONTAINER + b"port: 80\nnetworks: {proxy: [a, b]}\n",
    *(
        PROCESS + b"folders: {a: /srv/a%b" % each
        for each in (b"}\nreplicas: 2", b", a/b: /srv/b}", b"}\nuntrusted: true")
    ),
    *(PROCESS + b"resources: {memory: 1Gi, memory_reserved: %b}" % each for each in (b"64Mi", b"2Gi")),
    *(PROCESS + each for each in (b"folders: {a: /proc}", b'node: "\\e"', b"node: n1", b"listen: 9229")),
    *(PROCESS + b"listen: 3000\nkind: worker", b"name: web\nruntime: static\nfolders: {a: /srv/a}"),
    *(CONTAINER + each for each in (b"listen: auto", b"networks: {a: ['?']}", b"networks: [a, a]")),
)
PARSERS = {
    "scheduler/manifest/resources.py": "as_detected",
    **{f"scheduler/manifest/{name}.py": "" for name in ("folders", "listening", "shared_networks", "server_keys")},
}


def parse(raw: bytes) -> None:
    """Check that a manifest that is accepted can be stored and read again."""
    try:
        manifest = parse_manifest(raw.decode(errors="replace"))
    except FreecloudError:
        return
    assert decode_manifest(encode_manifest(manifest)) == manifest
