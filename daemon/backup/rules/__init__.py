"""One module for each feature with data in a backup. Its `RULES` save the data as records, and restore them.

The kinds of records and their fields are a stored format, which every later version must read.
"""
