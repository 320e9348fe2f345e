"""Long statements, executed beside the process that has the sessions: see docs/design/sql.md.

`asking.Worker` is what sessions know of it, `executing.work` all that it does, and `forking.ForkServer` begins it
within some milliseconds. Nothing here knows a client.
"""
