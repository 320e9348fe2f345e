"""Keeps values by number, in its database under /rows/ and in its bucket under /files/.

A PUT stores a value and returns what it then reads. Each request has its own database connection, as in Django.
"""

import json
import os
import sys
from functools import cache
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg


def sql(statement: str, *parameters: object) -> list[tuple]:
    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True, connect_timeout=10) as connection:
        cursor = connection.execute(statement, parameters)
        return cursor.fetchall() if cursor.description else []


@cache
def bucket():
    import boto3

    return boto3.client("s3")


def rows(key: str, value: bytes) -> list[tuple]:
    if not key:
        return sql("SELECT id, value FROM entries")
    if value:
        sql("INSERT INTO entries VALUES (%s, %s)", int(key), value.decode())
    return sql("SELECT id, value FROM entries WHERE id = %s", int(key))


def files(key: str, value: bytes) -> list[tuple]:
    """Return one file, or the keys of all without their values."""
    name = os.environ["BUCKET_NAME"]
    if not key:
        pages = bucket().get_paginator("list_objects_v2").paginate(Bucket=name)
        return [(int(each["Key"]), None) for page in pages for each in page.get("Contents", ())]
    if value:
        bucket().put_object(Bucket=name, Key=key, Body=value)
    return [(int(key), bucket().get_object(Bucket=name, Key=key)["Body"].read().decode())]


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        store, _, key = self.path[1:].partition("/")
        value = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        try:
            status, answer = 200, {"rows": rows, "files": files}[store](key, value) if store else []
        except Exception as error:  # the client records it
            status, answer = 500, repr(error)
        body = json.dumps(answer).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_PUT(self) -> None:
        self.do_GET()


if sys.argv[1:] == ["migrate"]:
    sql("CREATE TABLE IF NOT EXISTS entries (id int NOT NULL, value text)")  # no unique key hides a repeated write
    sql("CREATE INDEX IF NOT EXISTS entries_id ON entries (id)")
else:
    if "BUCKET_NAME" in os.environ:
        bucket()
    ThreadingHTTPServer.request_queue_size = 128
    ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
