"""Stores a mark as an event in the calendar that each user starts with."""

from __future__ import annotations

EVENT = """\
BEGIN:VCALENDAR
VERSION:2.0
PRODID:-//freecloud//tests//EN
BEGIN:VEVENT
UID:{mark}
DTSTAMP:20270101T000000Z
DTSTART:20270101T120000Z
SUMMARY:{mark}
END:VEVENT
END:VCALENDAR
"""


def write(login, mark):
    with login.http(auth=(login.user, login.password)) as http:
        http.put(f"/{login.user}/calendar/{mark}.ics", content=EVENT.format(mark=mark)).raise_for_status()


def read(login, mark):
    with login.http(auth=(login.user, login.password)) as http:
        assert f"SUMMARY:{mark}" in http.get(f"/{login.user}/calendar/").raise_for_status().text.splitlines()


def check_safe(login):
    calendar = f"/{login.user}/calendar/"
    for auth in (None, (login.user, "wrong"), ("stranger", login.password)):
        with login.http(auth=auth) as http:
            assert http.get(calendar).status_code == 401
            assert http.request("MKCOL", "/stranger/").status_code == 401
    with login.http(auth=(login.user, login.password)) as http:
        listing = http.request("PROPFIND", f"/{login.user}/", headers={"Depth": "1"}).raise_for_status()
        assert f"<href>{http.base_url.path.rstrip('/')}{calendar}</href>" in listing.text
