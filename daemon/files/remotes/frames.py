"""The binary frames (header and body) between the daemon and the child that accesses an external storage bucket."""

from __future__ import annotations

import struct

HEAD = struct.Struct(">QBI")
"""The request's number, the operation or the status, and the length of the body."""

PUT, GET, DELETE, LIST = range(4)
"""The body of a request is the chunk's name, and for `PUT` its content after that."""

DONE, MISSING, FAILED, PAGE = range(4)
"""`FAILED` has an error in JSON. `PAGE` has `LISTED` records, and more frames follow it."""

LISTED = struct.Struct(">32sI")
BODY_BYTES_MAX = 2 * 1024 * 1024

REQUESTS_MAX = 8
"""In flight: four of the background work, and the rest for readers."""
