"""The file system of replicated volumes: a FUSE server that turns each operation into changes of a store.

The primary's process mounts with `mounting`, and calls `server.FileSystem` from its event loop. The daemon imports only
`probe` and `owners`.
"""
