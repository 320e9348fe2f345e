"""Settings and per-statement state that functions and cursors use."""
