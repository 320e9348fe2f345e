"""Background repair, rebalancing, scrubbing, expiry and key rotation."""
