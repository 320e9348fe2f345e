"""The app of `notes_app`, but it stores each note in four durable ways, and lists those that all of them have."""

SOURCE = """\
import functools, http.server, json, os, pathlib, random, sqlite3, zlib

databases = []
for mode in ("WAL", "DELETE"):
    databases.append(db := sqlite3.connect(f"data/{mode}.db", isolation_level=None))
    db.executescript(f"PRAGMA journal_mode = {mode}; PRAGMA synchronous = FULL")
    db.execute("CREATE TABLE IF NOT EXISTS notes (number INTEGER PRIMARY KEY, filler BLOB)")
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


def bulk(number):
    content = random.randbytes(10_000_000)
    with open("data/bulk-new", "wb") as file:
        file.write(content + zlib.crc32(content).to_bytes(4))
        file.flush()
        os.fsync(file.fileno())
    os.replace("data/bulk-new", f"data/{number}.bulk")


@functools.cache
def is_whole(path):
    content = path.read_bytes()
    return zlib.crc32(content[:-4]).to_bytes(4) == content[-4:] and len(content) == 10_000_004


def damage():
    found = [row for db in databases for row, in db.execute("PRAGMA integrity_check") if row != "ok"]
    return found + [each.name for each in pathlib.Path("data").glob("*.bulk") if not is_whole(each)]


def notes():
    found = {int(line[:-1]) for line in pathlib.Path("data/log").read_text().split() if line.endswith(".")}
    files = sorted(int(name) for name in os.listdir("data/files") if name != "new")
    found &= set(files)
    found -= {each for each in files[-500:] if pathlib.Path(f"data/files/{each}").read_text().strip() != str(each)}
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
