"""Measures what fills the state directories of the nodes, and deletes what can be spared."""
