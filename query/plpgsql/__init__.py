"""PL/pgSQL: a parser for function bodies and an interpreter that runs them in the caller's transaction.

Source: PostgreSQL 15, chapter 43.
"""

from query.plpgsql.calls import TriggerCall, run_block, run_function, run_trigger, validate

__all__ = ["TriggerCall", "run_block", "run_function", "run_trigger", "validate"]
