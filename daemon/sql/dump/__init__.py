"""Reads a database's definitions and rows as SQL, for `db backup`, `db move`, whole-mesh backups and the history.

This code runs in a command or a child process, on an ordinary SQL session.
"""
