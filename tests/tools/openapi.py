"""Print the API's OpenAPI document, from which the dashboard's types are generated."""

import json

from daemon.api.operations import openapi
from daemon.startup.features import OPERATIONS
from daemon.version import VERSION

if __name__ == "__main__":
    print(json.dumps(openapi(OPERATIONS, VERSION), indent=1))
