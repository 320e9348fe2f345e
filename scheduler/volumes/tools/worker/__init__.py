"""The program that touches a volume's files. It runs in the sandbox as the app's user, or for a container
as root of the containers' user namespace.

These modules are copied into each job's directory, and may run on the machine's own Python, so they import only the
standard library of Python 3.9 and each other.
"""
