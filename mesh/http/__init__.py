"""The HTTP/1.1 and WebSocket engine: one parser to secure, used by the API, the ingress, the relay and S3.

`mesh.http.http1` parses messages and `mesh.http.responses` serialises them, both without I/O. `mesh.http.server` runs a
task per connection, `mesh.http.asgi` hosts an ASGI application, and `mesh.http.relay` proxies to an upstream.

This package must not know about routes, tokens or replicas.
"""
