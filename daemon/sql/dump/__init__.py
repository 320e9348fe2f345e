"""Reads a database's definitions and rows as SQL, for `db backup`, `db move` and whole-mesh backups.

This code runs in a command or a child process, on an ordinary SQL session.
"""
