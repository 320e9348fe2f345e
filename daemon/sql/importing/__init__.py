"""Loads a CSV file as a spreadsheet saved it. This code runs in `freecloud db import` and in `child`."""
