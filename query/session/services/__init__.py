"""The session state that built-in functions and codecs use: advisory locks, sizes and enum types."""
