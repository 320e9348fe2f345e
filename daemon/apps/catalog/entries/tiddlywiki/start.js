// Starts TiddlyWiki from a script, so that the password is not on a command line.
const { ADMIN_USER, ADMIN_PASSWORD, PORT } = process.env;
if (!ADMIN_PASSWORD?.trim() || ADMIN_PASSWORD.includes(":")) {
  console.error("ADMIN_PASSWORD cannot be empty or contain a colon");
  process.exit(1);
}

const $tw = require("tiddlywiki").TiddlyWiki();
$tw.boot.argv = [
  "wiki",
  "--listen",
  "host=127.0.0.1",
  `port=${PORT}`,
  `username=${ADMIN_USER}`,
  `password=${ADMIN_PASSWORD}`,
  "readers=(authenticated)",
  "writers=(authenticated)",
  "gzip=yes",
];
$tw.boot.boot();

// TiddlyWiki confirms a change before it writes the file.
process.on("SIGTERM", () => setInterval(() => $tw.syncer?.isDirty() || process.exit(), 100));
