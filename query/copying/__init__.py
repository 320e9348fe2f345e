"""COPY FROM and COPY TO in PostgreSQL's text, CSV and binary formats.

`query.copying.transfer` connects the formats to a session. The other modules only parse and format.
"""
