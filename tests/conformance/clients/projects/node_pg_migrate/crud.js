const { Client } = require("pg");

async function main() {
  const client = new Client();
  await client.connect();
  const show = async (text, ...values) => console.log(JSON.stringify((await client.query(text, values)).rows));
  await show("INSERT INTO authors (name) VALUES ($1), ($2) RETURNING id, name", "Ann", "Bo");
  await show("INSERT INTO posts (author_id, title) VALUES (1, $1), (2, $2) RETURNING *", "One", "Two");
  await show("UPDATE posts SET state = $1 WHERE id = $2 RETURNING *", "published", 1);
  await show("DELETE FROM authors WHERE name = $1 RETURNING id", "Bo");
  await show("SELECT * FROM posts ORDER BY state");
  await client.end();
}

main();
