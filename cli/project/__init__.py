"""The parts of `freecloud deploy` that only the command has: its flags, `.env` files, and local images."""
