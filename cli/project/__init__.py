"""The project on the user's machine: its manifest, the files to deploy, and `.env` files."""
