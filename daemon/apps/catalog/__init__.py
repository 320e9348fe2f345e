"""The catalog: entries that describe programs, and the questions that they ask. The entries are in `entries/`."""
