"""An app that uses its bucket through boto3 with default settings. The test copies it beside its libraries."""

import json
import os
import socket
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer


def put(key: str) -> None:
    import boto3

    boto3.client("s3").put_object(Bucket=os.environ["BUCKET_NAME"], Key=key, Body=key.encode())


def presign(key: str) -> str:
    import boto3

    client = boto3.client("s3", endpoint_url=os.environ.get("FREECLOUD_S3_URL"))
    return str(client.generate_presigned_url("get_object", {"Bucket": os.environ["BUCKET_NAME"], "Key": key}))


def connects(port: int) -> bool:
    try:
        socket.create_connection(("127.0.0.1", port), timeout=5).close()
    except OSError:
        return False
    return True


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        _, action, argument = self.path.split("/")
        answer: object = dict(os.environ)
        if action == "put":
            put(argument)
            answer = presign(argument)
        elif action == "connects":
            answer = connects(int(argument))
        body = json.dumps(answer).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    if sys.argv[1:]:
        put(sys.argv[1])
    else:
        HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
