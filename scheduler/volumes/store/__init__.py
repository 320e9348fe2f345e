"""One member's copy of an app's replicated volumes: a log of changes, a metadata database, and data files by number.

`store.Store` is the entry point. Everything here blocks, and needs neither FUSE nor privileges.
See docs/design/replicated-volumes.md for the format.
"""
