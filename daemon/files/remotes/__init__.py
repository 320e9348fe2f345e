"""Remotes: buckets at outside storage services that hold one extra encrypted copy of each chunk.

A remote's credential is in the vault, and the nodes that can read it are the remote's keepers. Only a keeper's child
process (`daemon.files.remotes.child`) decrypts it and contacts the service.
"""
