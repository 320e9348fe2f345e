"""Inserts the rows of a COPY by the batch and by the column, instead of with INSERT statements."""
