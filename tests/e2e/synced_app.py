"""The app of `notes_app`, but it stores each note in four durable ways, and lists those that all of them have."""

SOURCE = """\
import http.server, json, os, pathlib, sqlite3, zlib

databases = []
for mode in ("WAL", "DELETE"):
    databases.append(db := sqlite3.connect(f"data/{mode}.db", isolation_level=None))
    db.executescript(f"PRAGMA journal_mode = {mode}; PRAGMA synchronous = FULL")
    db.execute("CREATE TABLE IF NOT EXISTS notes (number INTEGER PRIMARY KEY, filler BLOB)")
databases[0].execute("CREATE TABLE IF NOT EXISTS bulk (number INTEGER PRIMARY KEY, checksum INTEGER, content BLOB)")
os.makedirs("data/files", exist_ok=True)
log = os.open("data/log", os.O_WRONLY | os.O_APPEND | os.O_CREAT)
folder = os.open("data/files", os.O_RDONLY)


def add(number):
    for db in databases:
        db.execute("INSERT OR IGNORE INTO notes VALUES (?, ?)", [int(number), os.urandom(300)])
    os.write(log, f"\\n{number}.".encode())
    os.fsync(log)
    with open("data/files/new", "w") as file:
        print(number, file=file, flush=True)
        os.fsync(file.fileno())
    os.replace("data/files/new", f"data/files/{number}")
    os.fsync(folder)


def bulk(first, count):
    for number in range(int(first), int(first) + int(count)):
        content = os.urandom(1_000_000)
        databases[0].execute("REPLACE INTO bulk VALUES (?, ?, ?)", [number, zlib.crc32(content), content])


def damage():
    found = [row for db in databases for row, in db.execute("PRAGMA integrity_check") if row != "ok"]
    rows = databases[0].execute("SELECT * FROM bulk")
    return found + [f"bulk row {number}" for number, checksum, content in rows if zlib.crc32(content) != checksum]


def notes():
    found = {int(line[:-1]) for line in pathlib.Path("data/log").read_text().split() if line.endswith(".")}
    files = sorted(int(name) for name in os.listdir("data/files") if name != "new")
    found &= set(files)
    found -= {each for each in files[-2000:] if pathlib.Path(f"data/files/{each}").read_text().strip() != str(each)}
    for db in databases:
        found &= {number for number, in db.execute("SELECT number FROM notes")}
    return sorted(found)


ROUTES = {
    "add": add,
    "notes": notes,
    "bulk": bulk,
    "damage": damage,
    "node": lambda: os.environ["FREECLOUD_NODE"],
    "run": lambda run=os.urandom(8).hex(): run,
}


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        name, *arguments = self.path[1:].split("/")
        body = json.dumps(ROUTES.get(name, lambda: None)(*arguments)).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *arguments):
        pass


http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""
