"""An app that talks to an echo service: `client.py HOST PORT` once, or as a web app for each `GET /HOST/PORT`.

`GET /HOST/PORT/keep` uses a connection that stays open between requests.
"""

import os
import socket
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

kept: dict[str, socket.socket] = {}


def talk(host: str, port: str, keep: str = "") -> str:
    if keep:
        if host not in kept:
            kept[host] = socket.create_connection((host, int(port)), 60)
        kept[host].sendall(b"kept")
        return kept[host].recv(4).decode()
    with socket.create_connection((host, int(port)), 60) as connection:
        connection.sendall(b"hello ")
        connection.shutdown(socket.SHUT_WR)
        return connection.makefile().read()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        try:
            answer = talk(*self.path[1:].split("/")) if self.path != "/" else ""
        except OSError as error:
            answer = type(error).__name__
        self.send_response(200)
        self.end_headers()
        self.wfile.write(answer.encode())


if __name__ == "__main__":
    if sys.argv[1:]:
        print(talk(*sys.argv[1:]))
    else:
        ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
