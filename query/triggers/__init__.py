"""BEFORE and AFTER row triggers, which run in the session before the commit.

Source: PostgreSQL 15, chapter 39.
"""
