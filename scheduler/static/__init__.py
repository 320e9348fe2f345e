"""The file server behind `runtime: static`.

The daemon imports only `launch`, which copies the other modules into a replica's directory. They run in the sandbox
with the sandbox's Python, so they use the standard library of Python 3.9 and import nothing outside this package.
"""
