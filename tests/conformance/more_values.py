"""What functions of dates, intervals, JSON and arrays are called with when they are compared with PostgreSQL's."""

from __future__ import annotations

from query import types

DATES = [
    "2020-01-01",
    "2020-02-29",
    "2021-02-28",
    "2019-12-31",
    "2000-01-01",
    "1999-12-31",
    "1970-01-01",
    "0001-01-01",
    "0001-12-31 BC",
    "0044-03-15 BC",
    "4714-11-24 BC",
    "2024-06-30",
    "2021-01-03",
    "2016-01-03",
    "1900-02-28",
    "5874897-12-31",
    "294276-12-31",
    "infinity",
    "-infinity",
    "2020-03-08",
]
TIMESTAMPS = [
    "2020-01-01 00:00:00",
    "2020-02-29 12:34:56.789",
    "2021-02-28 23:59:59.999999",
    "2020-03-08 02:30:00",
    "2020-11-01 01:30:00",
    "2000-01-01 00:00:00",
    "1999-12-31 23:59:59.5",
    "1970-01-01 00:00:00",
    "0001-01-01 00:00:00",
    "0044-03-15 10:11:12 BC",
    "4713-01-01 00:00:00 BC",
    "294276-12-31 23:59:59.999999",
    "infinity",
    "-infinity",
    "2024-06-30 06:07:08.000009",
    "1883-11-18 12:00:00",
    "2001-01-01 00:00:00",
    "2000-12-31 13:00:00",
    "2016-12-31 12:00:01.25",
    "2020-01-31 08:00:00",
]
TIMES = [
    "00:00:00",
    "12:34:56.789",
    "23:59:59.999999",
    "24:00:00",
    "00:00:00.000001",
    "06:30:00",
    "18:45:30.5",
]
OFFSETS = ("+00", "-05", "+05:30", "+14", "-12:30:15")
INTERVALS = [
    "0",
    "1 day",
    "-1 day",
    "1 mon",
    "-1 mon",
    "1 year",
    "24:00:00",
    "-24:00:00",
    "1 day -1 hour",
    "-1 day 25 hours",
    "1 mon -30 days",
    "30 days",
    "1 year 2 mons 3 days 04:05:06.789",
    "-1 year -2 mons -3 days -04:05:06.789",
    "00:00:00.000001",
    "100 years",
    "31 days 24:00:00",
    "-1 mon 31 days",
    "2147483647 mons",
    "-2147483648 mons",
    "2147483647 days",
    "15 mins",
    "-00:30:00",
    "5 mons 17 days 23:59:59.999999",
    "1000 years",
    "14 days 12:00:00",
]


JSONPATHS = [
    "$",
    "$.a",
    "strict $.a",
    "$.a[*]",
    "strict $.b.a[*]",
    "$.b.a[0, 2 to last].x",
    "$.*",
    "strict $.*",
    "$[*]",
    "strict $[*]",
    "$[0]",
    "strict $[1]",
    "$[last]",
    "$[-1]",
    "$.**",
    "$.**{1}",
    "$.**{2 to last}",
    "$.**{last}",
    "$.a ? (@ > 1)",
    "$[*] ? (@ >= 1 && @ < 3)",
    '$[*] ? (@ == "a" || @ == 1)',
    '$.* ? (@ starts with "t")',
    '$[*] ? (@ like_regex "^A" flag "i")',
    "$ ? (exists(@.a))",
    "$ ? (!exists(@.b))",
    "$.b[*] ? ((@ > 0) is unknown)",
    "$.a == 1",
    "strict $.a == 1",
    "$.a + 1",
    "$[0] * 2 - 1",
    "$ / 0",
    "-$[*]",
    "$.type()",
    "$[*].type()",
    "$.size()",
    "strict $.size()",
    "$.double()",
    "$[*].abs()",
    "$.floor()",
    "$.ceiling()",
    "$.keyvalue()",
    "$.a[*] ? (@ == $x)",
    "$x",
    "$y.z",
    "null",
    "$ == null",
    "$ != null",
    "$ <> 1",
    "$[*] == true",
    "$.aa ? (@ == null)",
    "$ > 0 && $ < 100",
    "$.a.b.c",
    "strict $.a.b.c",
    "strict $.x[0]",
]
DOCUMENTS = [
    *(
        "null",
        "true",
        "false",
        "0",
        "1",
        "1.0",
        "-1.50",
        "1e3",
        '"a"',
        '""',
        '"1"',
        '"x\\"\\n\\u00e4"',
        "[]",
        "{}",
        "[1, 2, 3]",
        '["a", "b"]',
    ),
    *(
        '{"a": 1}',
        '{"a": null, "b": [1, null, {"c": null}], "aa": {}}',
        '{"b": {"a": [10, 20, {"x": "y"}]}, "a": "t"}',
        "[[1, 2], [3]]",
    ),
    *(
        '[1, 1.0, "1", true]',
        '{"a": {"b": {"c": 1}}}',
        '["a", {"a": 1}, null]',
        "[[]]",
        "12345678901234567890123",
        "99999",
        "[1]",
        '{"a": 2}',
    ),
    *(' {"a" : [1, 2] , "a" : {"b": 1 } } ', '{"x": 1.10, "y": "2020-01-01"}'),
]


MORE_NAMES = {
    types.DATE: "date",
    types.TIME: "time",
    types.TIMETZ: "timetz",
    types.TIMESTAMP: "timestamp",
    types.TIMESTAMPTZ: "timestamptz",
    types.INTERVAL: "interval",
    types.JSON: "json",
    types.JSONB: "jsonb",
    types.JSONPATH: "jsonpath",
    1007: "int4[]",
    1231: "numeric[]",
    1182: "date[]",
}

MORE_VALUES: dict[int, list[str]] = {
    types.DATE: DATES,
    types.TIME: TIMES,
    types.TIMETZ: [time + offset for time in TIMES for offset in OFFSETS],
    types.TIMESTAMP: TIMESTAMPS,
    types.TIMESTAMPTZ: [
        value if "inf" in value else value.replace(" BC", "") + "+00" + value[-3:] * ("BC" in value)
        for value in TIMESTAMPS
    ],
    types.INTERVAL: INTERVALS,
    types.JSON: DOCUMENTS,
    types.JSONB: DOCUMENTS,
    types.JSONPATH: JSONPATHS,
    1007: [
        "{}",
        "{1}",
        "{1,2,3}",
        "{3,NULL,1}",
        "{{1,2},{3,4}}",
        "[0:2]={7,8,9}",
        "{{{1}}}",
        "{NULL}",
        "{2,1,2}",
        "{{5,6}}",
    ],
    1231: ["{}", "{1.0}", "{1.00,2}", "{NaN,1}", "{NULL,1}"],
    1182: ["{}", "{2020-01-01,infinity}", "{NULL}"],
}

PATHS = [
    "{a}",
    "{b,a}",
    "{b,a,2,x}",
    "{a,b,c}",
    "{0}",
    "{-1}",
    "{1}",
    "{5}",
    "{-9}",
    "{}",
    "{a,b}",
    "{NULL}",
    "{b,1}",
    "{x,y}",
    "{{a},{b}}",
]
KEYS = ["a", "b", "aa", "x", "", "1", "0"]

FIELDS = [
    "year",
    "month",
    "day",
    "hour",
    "minute",
    "second",
    "microseconds",
    "milliseconds",
    "week",
    "quarter",
    "decade",
    "century",
    "millennium",
    "epoch",
    "julian",
    "dow",
    "doy",
    "isodow",
    "isoyear",
    "timezone",
    "timezone_hour",
    "timezone_minute",
    "foo",
    "YEAR",
    "mins",
    "us",
]
ZONES = ["UTC", "America/New_York", "europe/berlin", "PST", "EST5EDT", "+05", "-03:30", "foo", "MSK", "IRKT", "UTC+3"]
SMALL = ["-1", "0", "1", "2", "3", "12", "13", "28", "29", "30", "31", "59", "60", "100", "2020", "-44"]

PATTERNS = [
    "YYYY-MM-DD HH24:MI:SS.US",
    "Day, DD Month YYYY",
    "FMDay, FMDD FMMonth YYYY",
    "DY dy Dy MON mon Mon",
    "HH12:MI AM",
    "hh:mi p.m.",
    "Y,YYY CC Q WW IW IYYY-IW-ID IDDD",
    "YYY YY Y IYY IY I",
    "J DDD D ID W",
    "SSSS SSSSS MS US FF1 FF2 FF3 FF4 FF5 FF6",
    "TZ tz TZH:TZM OF",
    "AD bc A.D. b.c.",
    "RM rm FMRM",
    "DDth MMTH FMDDDth HH24th",
    '"Year" YYYY "q\\"x"',
    "TMMonth TMDay",
    "YYYYMMDDHH24MISS",
    '\\"x\\" yyyy',
    "FMHH24:FMMI:FMSS",
    "MONTH DAY month day",
    "",
    "FXYYYY MM",
    "ä YYYY",
    "FMYY FMY,YYY FMCC",
    "HH24:MI:SS SP",
]
READ = {
    "YYYY-MM-DD": [
        "2020-01-02",
        "2020-1-2",
        "20200102",
        "2020/13/01",
        "2020 02 30",
        "-44-03-15",
        " 2020 - 01 - 02 ",
        "x",
    ],
    "YYYYMMDD": ["20200102", "2020-1-2", "2020012", "202001023"],
    "DD Mon YYYY": ["05 Jan 2020", "5 January 2020", "5Jan2020", "05 Foo 2020"],
    "Month DD, YYYY": ["January 5, 2020", "may 5 2020", "JUNE 31, 2020"],
    "YYYY-MM-DD HH24:MI:SS.US": [
        "2020-01-02 03:04:05.6",
        "2020-01-02 03:04:05.678901",
        "2020-01-02 24:00:00",
        "2020-01-02",
    ],
    "HH12:MI AM": ["03:04 PM", "12:00 am", "13:00 PM", "00:10 AM"],
    "YYYY-MM-DD HH24:MI TZH:TZM": [
        "2020-01-02 03:04 +05:30",
        "2020-01-02 03:04 -8",
        "2020-01-02 03:04-08:00",
        "2020-01-02 03:04 +16",
    ],
    "IYYY-IW-ID": ["2020-01-1", "2020-53-7", "2020-1"],
    "IYYY IDDD": ["2020 001", "2020 371"],
    "YYYY DDD": ["2020 366", "2019 366", "2020 1"],
    "YYYY WW": ["2020 05"],
    "CC YY": ["21 05", "20 00", "05 99"],
    "CC": ["21"],
    "J": ["2451545"],
    "YY-MM": ["20-05", "99-05", "69-1", "170-1"],
    "YYY": ["020", "999", "520", "2020"],
    "Y,YYY": ["2,020", "2020"],
    "YYYY BC": ["44 BC", "0044 AD"],
    "SSSS": ["3661", "86400"],
    "YYYY RM": ["2020 XI", "2020 iv"],
    "YYYY-IW": ["2020-01"],
    "MS": ["5", "25", "025", "1234"],
    "FF3": ["1239", "12"],
    "DDth MM": ["2nd 05"],
    "Day DD MM YYYY": ["Monday 5 1 2020"],
    "FXYYYY-MM-DD": ["2020-01-02", "2020-1-2", "2020 -01-02"],
    "YYYY YYYY": ["2020 2021", "2020 2020"],
    "TZ": ["EST"],
    "Q YYYY": ["3 2020"],
    "YYYY MM W": ["2020 5 2"],
    "": ["x"],
    "HH24:MI:SS FF6": ["01:02:03 5"],
    'YYYY"th"MM': ["2020th05"],
}
READABLE = [text for texts in READ.values() for text in texts]

MORE_ARGUMENTS: dict[tuple[str, int], list[str]] = {
    **{(f"extract_{kind}", 0): FIELDS for kind in ("date", "time", "timetz", "timestamp", "timestamptz", "interval")},
    **{(f"{kind}_part", 0): FIELDS for kind in ("time", "timetz", "timestamp", "timestamptz", "interval")},
    **{(f"{kind}_trunc", 0): FIELDS for kind in ("timestamp", "timestamptz", "interval")},
    **{(f"{kind}_zone", 0): ZONES for kind in ("timestamp", "timestamptz", "timetz")},
    **{(f"{kind}_scale", 1): ["0", "1", "3", "6", "7"] for kind in ("timestamp", "timestamptz", "time", "timetz")},
    ("date_part(text,date)", 0): FIELDS,
    ("interval_scale", 1): ["2147418112", "2147418115", "196607", "458751", "67174399"],
    ("timestamptz_trunc_zone", 0): FIELDS,
    ("timestamptz_trunc_zone", 2): ZONES,
    ("make_timestamptz_at_timezone", 6): ZONES,
    **{("make_date", place): SMALL for place in range(3)},
    **{("make_time", place): SMALL for place in range(2)},
    **{
        (name, place): SMALL
        for name in ("make_timestamp", "make_timestamptz", "make_timestamptz_at_timezone")
        for place in range(5)
    },
    **{("make_interval", place): SMALL for place in range(6)},
    # PostgreSQL 15 is wrong beyond what an int8 holds, and with infinite timestamps.
    **{
        (name, place): TIMESTAMPS[:7] + TIMESTAMPS[14:]
        for place in range(2)
        for name in ("timestamp_age", "timestamptz_age", "timestamp_mi", "age(timestamp)", "age(timestamptz)")
    },
    ("make_interval", 6): ["0", "1.5", "-2.25", "59.9999999", "1e9", "NaN", "Infinity"],
    **{
        (f"jsonb_path_{name}", 2): ["{}", '{"x": 1, "y": {"z": [1]}}', "[]"]
        for name in ("query", "query_array", "query_first", "exists", "match")
    },
    **{
        (f"{kind}_{name}", 1): KEYS
        for kind in ("json", "jsonb")
        for name in ("object_field", "object_field_text", "exists", "delete")
    },
    **{
        (f"{kind}_{name}", 1): SMALL[:6]
        for kind in ("json", "jsonb")
        for name in ("array_element", "array_element_text", "delete_idx")
    },
    **{
        (f"{kind}_{name}", 1): PATHS
        for kind in ("json", "jsonb")
        for name in ("extract_path", "extract_path_text", "set", "insert", "delete_path", "set_lax")
    },
    ("jsonb_set_lax", 4): ["use_json_null", "delete_key", "return_target", "raise_exception", "x"],
    **{
        (name, place): [
            "{}",
            "{a,1}",
            "{a,b,c}",
            "{{a,1},{b,NULL}}",
            "{b,2,a,1,b,3}",
            "{NULL,a}",
            "{{{a}}}",
            "{{a,b,c}}",
            "{x,y}",
        ]
        for name in ("json_object", "jsonb_object", "json_object_two_arg", "jsonb_object_two_arg")
        for place in range(2)
    },
    **{
        (f"jsonb_{name}", 1): ["{}", "{a}", "{a,b}", "{x}", "{NULL,a}"]
        for name in ("exists_any", "exists_all", "delete_array")
    },
    **{
        (name, 1): SMALL[:6]
        for name in (
            "array_length",
            "array_lower",
            "array_upper",
            "trim_array",
            "generate_subscripts",
            "generate_subscripts_nodir",
        )
    },
    **{("text_to_array", place): ["a,b,,c", "", "abc", ",", "a", "NULL"] for place in range(2)},
    **{("text_to_array_null", place): ["a,b,,c", "", "abc", ",", "a", "NULL"] for place in range(3)},
    **{(f"{kind}_to_char", 1): PATTERNS for kind in ("timestamp", "timestamptz", "interval")},
    **{(name, 0): READABLE for name in ("to_date", "to_timestamp")},
    **{(name, 1): list(READ) for name in ("to_date", "to_timestamp")},
    ("date_pli", 1): [*SMALL, "2147483647", "-2147483648"],
    ("date_mii", 1): [*SMALL, "2147483647", "-2147483648"],
}

MORE_NOT_COMPARED = dict.fromkeys(
    (
        "now",
        "statement_timestamp",
        "timeofday",
        "age(timestamp)",
        "age(timestamptz)",
        "clock_timestamp",
        "pg_timezone_names",
        "pg_timezone_abbrevs",
    ),
    "it is another time",
) | {
    "jsonb_cmp": "only its sign counts",
    "pg_get_keywords": "its rows have a truth value, which is written as a number here",
}
