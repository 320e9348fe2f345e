"""`freecloud db import`: load a CSV file as a spreadsheet saved it."""
