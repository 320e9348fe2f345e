"""What functions are called with to compare them with PostgreSQL's: the edges of each type, and what is between."""

from __future__ import annotations

from query import types
from tests.conformance.more_values import MORE_NOT_COMPARED, MORE_VALUES
from tests.conformance.pattern_values import PATTERN_ARGUMENTS, words

INT2 = words("0 1 -1 2 -2 3 7 10 15 16 31 100 255 -128 127 128 999 12345 -12345 32766 32767 -32768 -32767")
INT4 = INT2 + words(
    "32768 65535 65536 -65536 1000000 123456789 -123456789 2147483646 2147483647 -2147483648 -2147483647 46341"
)
INT8 = INT4 + words(
    """2147483648 -2147483649 4294967295 4294967296 3037000500 1000000000000 -1234567890123456789
    9007199254740993 9223372036854775806 9223372036854775807 -9223372036854775808 -9223372036854775807"""
)
FLOAT = words(
    """0 -0 1 -1 0.5 -0.5 1.5 2.5 -2.5 2 3 10 0.1 0.3 100 30 45 60 90 180 270 360 -90 12345.678 -12345.678
    1e-5 1e15 1e-20 1e20 NaN Infinity -Infinity"""
)
FLOAT4 = FLOAT + words("3.4028235e38 1.1754944e-38 1e-45 16777217 32767.5 2147483648 -2147483648")
FLOAT8 = FLOAT + words(
    """1.7976931348623157e308 2.2250738585072014e-308 5e-324 1e300 1e-300 32767.5 2147483647.5 -2147483648.5 9.3e18
    709.9 0.9999999999 9223372036854775807 4503599627370497.5 3.141592653589793 -0.7"""
)
NUMERIC = words(
    """0 0.00 1 -1 1.0 1.50 -1.5 2 3 7 10 100 0.1 0.3 0.001 -0.001 0.5 2.5 -2.5 99.99 12345.678 -12345.678 1e10 1e-10
    32767.5 2147483647.4 2147483647.5 9223372036854775807 9223372036854775807.5 -9223372036854775808
    123456789012345678901234567890 -123456789012345678901234567890.123456789 0.000000000000000000001 1e50 1e-50
    3.14159265358979323846 NaN Infinity -Infinity 9999.9999 10000 0.0001 20 -7.25 4 0.25"""
)
TEXT = [
    *("", " ", "a", "A", "b", "ab", "abc", "ABC", "abcabc", "Hello World", "hello wORLD-foo_bar x1y", "  padded  "),
    *("äöü", "Straße", "ÄÖÜ €", "日本語", "😀x", "%", "_", "a%b", "a_b", "a\\b", "\\", "'", "it's", '"q"', "x,y,,z"),
    *(
        "1",
        "42",
        "-7",
        "1.5",
        "tab\there",
        "line\nbreak",
        "xyxyxx",
        "trim",
        "aaa",
        "mixed Case_Name",
        "select",
        "a.b.c",
    ),
    *("1e5", "true"),
]
BYTEA = words(r"\x \x00 \x01 \xff \x6162 \x616263 \x0001ff80 \x20616220 \x5c \x25 \x615f62")

VALUES: dict[int, list[str]] = {
    types.INET: words("10.1.2.3 10.1.2.3/8 10.0.0.0/8 0.0.0.0/0 255.255.255.255 ::1 ::ffff:1.2.3.4 2001:db8::7/64"),
    types.CIDR: words("10.0.0.0/8 10.1.2.3/32 192.168.128.0/17 0.0.0.0/0 ::/0 2001:db8::/32"),
    types.BOOL: ["t", "f"],
    types.INT2: INT2,
    types.INT4: INT4,
    types.INT8: INT8,
    types.OID: ["0", "1", "25", "16384", "2147483648", "4294967295"],
    types.FLOAT4: FLOAT4,
    types.FLOAT8: FLOAT8,
    types.NUMERIC: NUMERIC,
    types.TEXT: TEXT,
    types.VARCHAR: TEXT,
    types.BPCHAR: [text.rstrip(" ") for text in TEXT],
    types.NAME: TEXT,
    types.CHAR: ["", "a", "A", "1", " ", "z", "~"],
    types.BYTEA: BYTEA,
    types.UUID: [
        "00000000-0000-0000-0000-000000000000",
        "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11",
        "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a12",
        "ffffffff-ffff-ffff-ffff-ffffffffffff",
    ],
    1009: ["{}", "{a}", "{a,b,NULL}"],
    **MORE_VALUES,
}

SMALL = words("-3 -1 0 1 2 3 4 5 7 10 40")
"""For lengths and places in texts."""

BITS = {1: words("0 1 2 3 7 8 9 15 16 31 -1"), 2: words("0 1 2 255 256 -1")}
FORMS = {1: words("NFC nfd NFKC NFKD x")}
ENCODINGS = words("hex base64 escape HEX x")
ENCODED = ["", "a b c d", "YW\nJj", *words(r"00ff 0 YWJj YWI= YQ== YQ= a\\b a\001 a\b é = 12xz")]
POWERS = words("0 1 -1 2 -2 3 0.5 -0.5 1.5 2.50 10 0.0 1.0 31 3.14159 -7.25 1e10 NaN Infinity -Infinity")

PICTURES = [
    *("", "9 9", '9"th"', 'FM"n = "999', "999 L", "9.9 S", "$999,999.99", "9,999 MI", "x"),
    *words("9 99 999 9999 999999 0 000 099 990 0999 9.9 9.99 999.99 990.00 FM999.99 FM990.00 FM999.009 .99 0.9 FM.99"),
    *words("9,999 99,99,99 FM9,999,999 9G999D99 S999 999S S9.9 9.9S MI999 999MI FM999MI PL999 999PL SG99 99SG 999PR"),
    *words(
        "FM999PR 999th FM9TH RN rn FMRN 9.99EEEE 9EEEE 99V99 9V9 FM99V9 0V9 9B C9 SP9 L99 L9.9 9.9.9 S9S 99PR9 EEEE9"
    ),
    *words("9V9.9 PR9 SGS Fm9 9S9 FM0999.990 FM9999999999999999999 99999999999999999999.9999 0999.99S FMS999.9 SG9.9"),
]
NUMBERS = [
    *("", " ", "1 2", " 12", "12 ", "a1", "$ 12"),
    *words("1 12 -1 +5 1- 1+ 1.5 -1.5 .5 1,234 1,234.56 <12> 12th 12.345 0012 1e3 x -12.3- 123456789012 1.2.3 --1"),
]

FORMATS = words("%s %I %L %% % %x a%sb%s%s %1$s %2$s%1$s %0$s %9$s %5s %-5s| %-3I %*s %-*s %1$*2$s %3$s%s %s%%s %1$ %-")

ESCAPED = words(r"\0061 \+000061 \u0061b \U0001F600 a\\\\b \x \00 \D83D\DE00 \D83D \D83Dx \DE00 \0000 \+110000 x \ ")
IDENTIFIERS = ["", " a . b ", '"a b".c', *words('a a.b A."B" "a""b" a. .a "" a.b() 1a a$1 ä.Ö "x a-b _x.y.z')]

ARGUMENTS: dict[str, dict[int, list[str]]] = {
    "width_bucket_float8": {1: FLOAT, 2: FLOAT},
    "numeric_power": {1: POWERS},
    "repeat": {1: SMALL},
    "lpad": {1: SMALL},
    "rpad": {1: SMALL},
    "lpad(text,int4)": {1: SMALL},
    "rpad(text,int4)": {1: SMALL},
    "text_left": {1: SMALL},
    "text_right": {1: SMALL},
    "text_substr": {1: SMALL, 2: SMALL},
    "text_substr_no_len": {1: SMALL},
    "bytea_substr": {1: SMALL, 2: SMALL},
    "bytea_substr_no_len": {1: SMALL},
    "textoverlay": {2: SMALL, 3: SMALL},
    "textoverlay_no_len": {2: SMALL},
    "byteaoverlay": {2: SMALL, 3: SMALL},
    "byteaoverlay_no_len": {2: SMALL},
    "split_part": {1: ["", ",", ".", "a", "ab", " ", "xy"], 2: SMALL},
    "byteaGetByte": BITS,
    "byteaSetByte": BITS,
    "byteaGetBit": BITS,
    "byteaSetBit": BITS,
    "chr": {0: words("0 1 65 97 128 255 8364 55296 57343 65535 128512 1114111 1114112 -1 2147483647")},
    "varchar": {1: words("-1 4 5 6 7 14")},
    "bpchar": {1: words("-1 5 6 7 14")},
    "binary_encode": {1: ENCODINGS},
    "binary_decode": {0: ENCODED, 1: ENCODINGS},
    "unicode_normalize_func": FORMS,
    "unicode_is_normalized": FORMS,
    "pg_convert_to": {1: words("UTF8 latin1 utf-8")},
    "pg_convert_from": {1: words("UTF8 latin1 utf-8")},
    "numeric_to_char": {1: PICTURES},
    "int4_to_char": {1: PICTURES},
    "int8_to_char": {1: PICTURES},
    "float4_to_char": {1: PICTURES},
    "float8_to_char": {1: PICTURES},
    "numeric_to_number": {0: NUMBERS, 1: PICTURES},
    "text_format": {0: FORMATS, 1: [*TEXT, "3", "-9"]},
    "text_format_nv": {0: FORMATS},
    "unistr": {0: ESCAPED},
    "parse_ident": {0: IDENTIFIERS},
    **PATTERN_ARGUMENTS,
}
"""For arguments that only some values make sense for: by the function, and which one it is, from 0."""

NOT_COMPARED: dict[str, str] = {
    "drandom": "different each time",
    "gen_random_uuid": "different each time",
    **MORE_NOT_COMPARED,
}
"""Functions that can't give the same answer, and why."""
