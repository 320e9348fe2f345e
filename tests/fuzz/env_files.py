"""The `.env` file of a deploy."""

from __future__ import annotations

import re

from cli.project.env_file import parse_env
from mesh.errors import UsageError

EXAMPLES = (
    b'# note\nexport A = x y # note\r\nB="1\\n\\"${A}\\" $A $Z"\nC=\'C:\\data\\\'\nexport A\nA=`a`',
    b"A=\nB=${A:-a}${A-b}${Z}${Z}$(date)",
    b"A=12345678\n" + b"A=${A}${A}\n" * 16,
    *(b"A", b"1=a", b"a.b=c", b"A=\0", b'A="a', b'A="a"b', b"A=-----BEGIN KEY", "A=“a”".encode()),
)
WORDS = (b"export ", b"=", b"${", b":-", b"}", b"$(", b"'", b'"', b"`", b"\\", b" #", b"\r", b"\n", b"\xef\xbb\xbf")
ESCAPES = str.maketrans({"\\": "\\\\", '"': '\\"', "$": "\\$", "\n": "\\n", "\r": "\\r"})


def parse(raw: bytes) -> None:
    """Check that an error names its line, and that the values survive being written and read again."""
    try:
        values = parse_env(raw.decode(errors="replace"), ".env").values
    except UsageError as error:
        assert re.match(r"\.env:\d+: ", error.what) and error.what.isprintable()
        return
    written = "".join(f'{name}="{value.translate(ESCAPES)}"\n' for name, value in values.items())
    assert parse_env(written, ".env").values == values
