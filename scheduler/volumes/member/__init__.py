"""One member of a replicated volume: the replication protocol, and the process that runs it on a store.

The daemon uses `client`, and the records in `control`. The other modules run in the member's process, which imports
neither trio nor `client`.
"""
