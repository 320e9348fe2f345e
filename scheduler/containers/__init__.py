"""Runs containers, and the tools that build and unpack their images, under the shim: namespaces, network and runc."""
