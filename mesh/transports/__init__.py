"""Transports, which provide byte streams between nodes. A peer's identity never depends on the transport.

`mesh.transports.stream` defines the interface, and `mesh.transports.dial` chooses TCP or WebSocket for an address. Each
transport must pass `tests/unit/mesh/stream_suite.py`, and must know nothing of keys, members or messages.
"""
