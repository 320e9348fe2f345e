"""Modules under the names by which released versions start or import them.

A released daemon keeps running while its package is upgraded, and may then start `python -m daemon.cdn.child`. This
folder is on the search path of `daemon`, so that such names still resolve.
"""
