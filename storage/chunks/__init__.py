"""Chunk encryption and the chunk store on local disk."""
