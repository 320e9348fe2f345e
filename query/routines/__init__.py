"""Runs user-defined code inside a session: DO blocks, functions, and the statements that they execute."""
