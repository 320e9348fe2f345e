"""Run user-defined functions, triggers and DO blocks in a session."""
