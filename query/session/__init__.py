"""Client sessions, which take SQL statements and return rows and command tags (`query.backend.Session`).

`query.session.session.SqlSession` prepares and dispatches statements. `query.session.state.SessionState` holds the
session's settings and current transaction. Most other modules are functions that take one of the two.
"""
