"""The takeover by the survivor of two always-on nodes. Each step looks at the present state, so it can be repeated."""
