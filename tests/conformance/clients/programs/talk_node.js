// node-postgres: a pool, types both ways, named statements, scripts, errors, notices; prints what comes back.

const { Pool } = require("pg");

const VALUES = {
  bool: true,
  int4: 2,
  int8: "9007199254740993",
  float8: 0.1,
  numeric: "-3.10",
  text: "tëxt",
  bytea: Buffer.from([0, 1]),
  date: "2020-01-02",
  timestamptz: new Date(1577934245006),
  interval: "1 day 2 s",
  uuid: "00000000-0000-0000-0000-000000000007",
  jsonb: { a: [1, null] },
  "text[]": ["a,b", null],
};

async function show(client, ...query) {
  const told = await client.query(...query).then(
    (results) =>
      [results].flat().map((one) => [one.command, one.rowCount, one.fields.map((f) => f.dataTypeID), one.rows]),
    (error) => [error.code, error.message, error.detail, error.table, error.constraint, error.position],
  );
  console.log(JSON.stringify(told));
}

async function main() {
  const pool = new Pool({ max: 3 });
  const client = await pool.connect();
  client.on("notice", (notice) => console.log(notice.message));
  for (const [type, value] of Object.entries(VALUES)) await show(client, `SELECT $1::${type}`, [value]);
  await show(client, "DROP TABLE IF EXISTS guests; CREATE TABLE guests (id serial PRIMARY KEY, name text UNIQUE)");
  const insert = { name: "insert", text: "INSERT INTO guests (name) VALUES ($1) RETURNING *" };
  for (const name of ["Ada", "Grace", null, "Ada"]) await show(client, { ...insert, values: [name] });
  for (const text of ["BEGIN", "DELETE FROM guests", "SELECT nothing", "SELECT 1", "COMMIT", ""])
    await show(client, text);
  await show(client, { text: "SELECT * FROM guests WHERE id = ANY ($1) ORDER BY id", values: [[1, 2, 3]], rows: 2 });
  client.release();
  await Promise.all([..."abcdefgh"].map((name) => pool.query({ ...insert, values: [name] })));
  await show(pool, "SELECT name FROM guests ORDER BY name");
  await pool.end();
}

main();
