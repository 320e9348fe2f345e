"""An app's folder before a deploy: its manifest, the selection and packing of its files, and the request.

This code runs in `freecloud deploy` and in `daemon.apps.git.child`, and reaches the node through its API.
"""
