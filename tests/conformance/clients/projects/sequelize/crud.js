const { db, Author, Post } = require("./models")(["draft", "published"]);

const show = (value) => console.log(JSON.stringify(value, (key, part) => (key.endsWith("edAt") ? Boolean(part) : part)));

async function main() {
  await db.authenticate();
  show(await Author.findOrCreate({ where: { name: "Ann" } }));
  show(await Author.findOrCreate({ where: { name: "Ann" } }));
  await Author.findOrCreate({ where: { id: 7 }, defaults: { name: "Ann" } }).catch((error) => show([error.name, error.fields]));
  show(await Post.findOrCreate({ where: { title: "One" }, defaults: { AuthorId: 1, facts: { words: 3 } } }));
  show(await Author.create({ name: "Bo", Posts: [{ title: "Two" }] }, { include: Post }));
  show(await Post.bulkCreate([{ title: "Three", AuthorId: 1 }]));
  show(await Author.upsert({ name: "Bo" }));
  await db.transaction(async (transaction) => show(await Post.update({ state: "published" }, { where: { "facts.words": 3 }, transaction })));
  show(await Author.findAndCountAll({ include: Post, distinct: true, limit: 1, order: ["name", [Post, "id"]] }));
  show(await Author.destroy({ where: { name: "Bo" } }));
  show(await Post.findAll({ order: ["state"] }));
  const queries = db.getQueryInterface();
  show(Object.entries(await queries.describeTable("Posts")).sort());
  show(await queries.showIndex("Posts"));
  show(await queries.getForeignKeyReferencesForTable("Posts"));
  await db.close();
}

main();
