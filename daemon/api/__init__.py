"""The REST API of a trusted node, with one subpackage of routes for each subject.

`daemon.api.app.Api` is the ASGI application, and each route is a `daemon.api.operations.Operation`.
"""
