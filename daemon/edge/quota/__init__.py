"""The free allowances of hosted nodes: counting their traffic, forecasts, and pausing repair near a limit."""
