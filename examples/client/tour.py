"""Deploy an app, query the database and store a file from Python.

Run it with the Python that has freecloud installed. It uses the local node, or FREECLOUD_NODE and FREECLOUD_TOKEN.
"""

import io
import sys
import tarfile
from contextlib import suppress

from daemon.client import Client, connect, segment
from mesh.errors import ConflictError, FreecloudError

MANIFEST = "name: tour\nruntime: static\n"


def deploy(client: Client, manifest: str, files: dict[str, bytes]) -> list[str]:
    """Upload the files as a tar archive, deploy them, and return the app's URLs."""
    source = io.BytesIO()
    with tarfile.open(fileobj=source, mode="w:gz") as archive:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))
    source.seek(0)
    bundle = client.send_file("POST", "/v1/bundles", source)["bundle"]
    *_, last = client.lines("POST", "/v1/apps", body={"manifest": manifest, "bundle": bundle})
    if last["outcome"] != "healthy":
        sys.exit(f"the deploy failed: {last['text']}")
    return last["urls"]


def query(client: Client, sql: str, *parameters: object) -> list[list[object]]:
    """Run one statement and return its rows."""
    body = {"sql": sql, "parameters": parameters}
    return client.call("POST", "/v1/db/query", body=body, headers={"Accept": "application/json"})["rows"]


def store(client: Client, bucket: str, key: str, content: bytes) -> bytes:
    """Upload an object, and return it as downloaded."""
    with suppress(ConflictError):  # the bucket exists
        client.call("PUT", f"/v1/buckets/{segment(bucket)}")
    path = f"/v1/buckets/{segment(bucket)}/{segment(key)}"
    client.send_file("PUT", path, io.BytesIO(content), kind="text/plain")
    return b"".join(client.content("GET", path))


def main() -> None:
    client = connect()
    print("app:", deploy(client, MANIFEST, {"index.html": b"<h1>Hello</h1>"})[0])
    query(client, "CREATE TABLE IF NOT EXISTS tour (id serial PRIMARY KEY, body text)")
    print("row:", query(client, "INSERT INTO tour (body) VALUES ($1) RETURNING id, body", "it's stored")[0])
    print("file:", store(client, "tour", "notes/first note.txt", b"hello").decode())


if __name__ == "__main__":
    try:
        main()
    except FreecloudError as error:
        sys.exit(f"{error.stable_code}: {error}")
