"""`freecloud db import`, around `daemon.sql.importing`."""
