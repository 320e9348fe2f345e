"""Advisory locks, transaction ids and the list of all locks, which the leader's SQL process manages for the mesh.

`session` counts a session's locks, `node` carries its requests to the leader, and `manager` decides there.
"""
