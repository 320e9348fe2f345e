"""The extensions that CREATE EXTENSION accepts: their functions, operators, operator classes and types."""
