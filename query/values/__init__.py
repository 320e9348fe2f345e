"""Convert values between PostgreSQL's text and binary formats and the forms stored in SQLite (`query.types`)."""
