"""The PostgreSQL wire protocol, version 3: I/O-free state machines, and the server that drives them.

The package uses sessions only through `query.backend`.

Source: PostgreSQL 15, chapter 55.
"""
