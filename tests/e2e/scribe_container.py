"""The app of `tests.e2e.scribe_app` as a container. It keeps its files below /data, and each row as a line of text."""

from __future__ import annotations

from tests.e2e import images
from tests.e2e.scribe_app import Scribe
from tests.unit.apps.source.test_pack import write

SCRIPT = r"""#!/bin/sh
set -e
cd /data
query=$(httpd -d "$QUERY_STRING")
text=${query##*text=} path=${query#path=}
path=${path%%&*}
mkdir -p "$(dirname "$path")"
answer=true
case ${0##*/} in
put) printf %s "$text" > "$path.tmp"; mv "$path.tmp" "$path" ;;
delete) rm -f "$path" ;;
insert) echo "\"$text\"" >> "$path" ;;
rows) touch "$path"; answer="[$(paste -sd, "$path")]" ;;
files) answer="{$(grep -r '' . | sed -n "s|^\./\(.*$path\):\(.*\)|\"\1\":\"\2\"|p" | paste -sd,)}" ;;
esac
printf 'Content-Length: %s\r\n\r\n%s' "${#answer}" "$answer"
"""
VERBS = ("put", "delete", "insert", "rows", "files")


class ContainerScribe(Scribe):
    prefix = "/cgi-bin"

    def edit(self, lines: str = "", files: dict[str, str] | None = None) -> None:
        write(self.folder, {"app.yaml": f"name: {self.name}\nimage: test/scribe\nhealth: {{interval: 1s}}\n{lines}\n"})
        scripts = {f"www/cgi-bin/{verb}": SCRIPT for verb in VERBS}
        images.make_image(layout := self.folder.with_suffix(".layout"), files=scripts)
        images.save_archive(layout, self.folder.with_suffix(".tar"))

    def command(self, *words: object):
        if words[0] == "deploy":
            words = (*words, "--image-archive", self.folder.with_suffix(".tar"))
        return super().command(*words)
