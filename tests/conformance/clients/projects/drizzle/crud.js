const { asc, count, eq } = require("drizzle-orm");
const { drizzle } = require("drizzle-orm/node-postgres");
const { Pool } = require("pg");
const schema = require("./schema");

const { authors, posts } = schema;
const db = drizzle(new Pool(), { schema });
const show = (value) => console.log(JSON.stringify(value));

async function main() {
  await db.transaction(async (tx) => {
    show(await tx.insert(authors).values([{ name: "Ann" }, { name: "Bo" }]).returning({ id: authors.id }));
    const rows = [{ authorId: 1, title: "One", facts: { words: 3 } }, { authorId: 1, title: "Two" }, { authorId: 2, title: "Three" }];
    show(await tx.insert(posts).values(rows).returning());
    await tx.transaction((inner) => inner.insert(authors).values({ name: "Bo" })).catch((error) => show(error.cause.code));
  });
  show(await db.update(posts).set({ state: "published" }).where(eq(posts.id, 1)).returning());
  const rename = { target: authors.name, set: { name: "Anna" } };
  show(await db.insert(authors).values({ name: "Ann" }).onConflictDoUpdate(rename).returning({ id: authors.id }));
  show(await db.query.authors.findMany({ columns: { name: true }, with: { posts: { orderBy: asc(posts.id) } }, orderBy: asc(authors.id) }));
  show(await db.query.posts.findFirst({ with: { author: { columns: { name: true } } }, where: eq(posts.state, "published") }));
  show((await db.delete(authors).where(eq(authors.name, "Bo"))).rowCount);
  show(await db.select({ state: posts.state, posts: count() }).from(posts).groupBy(posts.state).orderBy(posts.state));
  await db.$client.end();
}

main();
