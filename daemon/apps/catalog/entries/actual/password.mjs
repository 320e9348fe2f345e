// Gives Actual the password in ADMIN_PASSWORD, unless that is the one it was given last.
// Actual's own command for this needs a terminal, and without a password its first visitor chooses one.
import argon2 from "argon2";
import Database from "better-sqlite3";

const password = process.env.ADMIN_PASSWORD;
if (!password) throw new Error("ADMIN_PASSWORD is empty");

const db = new Database("data/server-files/account.sqlite", { fileMustExist: true });
db.exec("CREATE TABLE IF NOT EXISTS applied_password (hash TEXT NOT NULL)");
const applied = db.prepare("SELECT hash FROM applied_password").get();
if (!applied || !(await argon2.verify(applied.hash, password))) {
  const hash = await argon2.hash(password);
  db.transaction(() => {
    db.exec("DELETE FROM applied_password; DELETE FROM sessions; DELETE FROM auth");
    db.prepare("INSERT INTO auth (method, display_name, extra_data, active) VALUES ('password', 'Password', ?, 1)").run(hash);
    db.prepare("INSERT INTO applied_password VALUES (?)").run(hash);
  })();
}
db.close();
