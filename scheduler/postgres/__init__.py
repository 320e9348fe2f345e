"""The decisions about the managed PostgreSQL server, without I/O. `daemon.postgres` carries them out."""
