"""The SQL server process and the queries that reach it through the API."""
