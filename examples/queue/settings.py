import os

REDIS_HOST = "valkey"
REDIS_PASSWORD = os.environ["VALKEY_PASSWORD"]
