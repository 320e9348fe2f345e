"""The daemon's side of the SQL database: the SQL process, SQL over HTTP, app roles, tunnels and attached servers.

`daemon.sql.database.Database` supervises the process. The engine itself is in `query`.
"""
