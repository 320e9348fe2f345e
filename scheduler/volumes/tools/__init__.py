"""The tools that save, restore, import and export the volumes of one node."""
