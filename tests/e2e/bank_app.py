"""A bank that uses a secret, a whole table, a sharded table and a bucket. The test copies it beside psycopg.

/transfer/MARK   store a receipt in the bucket, then move money and record the move in one transaction
/receipt/MARK    return the receipt
/books           return the secret, the balances and the moves
"""

import hashlib
import hmac
import http.client
import json
import os
import random
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg

ACCOUNTS, EACH = 20, 1000


def connect() -> psycopg.Connection:
    return psycopg.connect(os.environ["DATABASE_URL"])


def migrate() -> None:
    with connect() as database:
        database.execute("CREATE TABLE IF NOT EXISTS accounts (id int PRIMARY KEY, balance int NOT NULL)")
        database.execute(
            """CREATE TABLE IF NOT EXISTS moves (id bigserial PRIMARY KEY, mark text NOT NULL,
            source int REFERENCES accounts, target int REFERENCES accounts, amount int) WITH (shard_key = id)"""
        )
        database.execute(
            "INSERT INTO accounts SELECT n, %s FROM generate_series(1, %s) n ON CONFLICT DO NOTHING", (EACH, ACCOUNTS)
        )


def s3(method: str, key: str, body: bytes = b"") -> bytes:
    """Send a request with Signature V4, which saves copying boto3 into the app."""
    host, path = os.environ["AWS_ENDPOINT_URL"].removeprefix("http://"), f"/{os.environ['BUCKET_NAME']}/{key}"
    now, digest = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256(body).hexdigest()
    headers = {"host": host, "x-amz-content-sha256": digest, "x-amz-date": now}
    names, scope = ";".join(headers), f"{now[:8]}/{os.environ['AWS_REGION']}/s3/aws4_request"
    canonical = "\n".join(
        [method, path, "", *(f"{name}:{value}" for name, value in headers.items()), "", names, digest]
    )
    text = "\n".join(["AWS4-HMAC-SHA256", now, scope, hashlib.sha256(canonical.encode()).hexdigest()])
    signature = f"AWS4{os.environ['AWS_SECRET_ACCESS_KEY']}".encode()
    for part in (*scope.split("/"), text):
        signature = hmac.digest(signature, part.encode(), "sha256")
    credential = f"Credential={os.environ['AWS_ACCESS_KEY_ID']}/{scope}"
    headers["authorization"] = f"AWS4-HMAC-SHA256 {credential}, SignedHeaders={names}, Signature={signature.hex()}"
    connection = http.client.HTTPConnection(host, timeout=60)
    try:
        connection.request(method, path, body, headers)
        response = connection.getresponse()
        content = response.read()
    finally:
        connection.close()
    if response.status != 200:
        raise OSError(f"{method} {key}: {response.status} {content!r}")
    return content


def transfer(mark: str) -> None:
    s3("PUT", f"receipts/{mark}", f"receipt {mark}".encode())
    (source, target), amount = sorted(random.sample(range(1, ACCOUNTS + 1), 2)), random.randint(1, 50)
    with connect() as database:
        database.execute("UPDATE accounts SET balance = balance - %s WHERE id = %s", (amount, source))
        database.execute("UPDATE accounts SET balance = balance + %s WHERE id = %s", (amount, target))
        database.execute("INSERT INTO moves VALUES (DEFAULT, %s, %s, %s, %s)", (mark, source, target, amount))


def books() -> dict[str, object]:
    with connect() as database:
        return {
            "secret": os.environ["BANK_KEY"],
            "balances": database.execute("SELECT id, balance FROM accounts").fetchall(),
            "moves": database.execute("SELECT mark, source, target, amount FROM moves").fetchall(),
        }


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        action, _, mark = self.path[1:].partition("/")
        answer: object = None
        if action == "transfer":
            transfer(mark)
        elif action == "receipt":
            answer = s3("GET", f"receipts/{mark}").decode()
        elif action == "books":
            answer = books()
        body = json.dumps(answer).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    migrate()
    ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
