"""Remotes: buckets at outside storage services that hold one extra encrypted copy of each chunk.

A remote's credential is in the vault. Only a keeper's child process (`child`) decrypts it and contacts the service.
"""
