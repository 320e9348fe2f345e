const { ArrayContains, ILike, In } = require("typeorm");
const source = require("./source");

const varying = ["createdAt", "deletedAt"];
const show = (value) => console.log(JSON.stringify(value, (key, part) => (varying.includes(key) ? Boolean(part) : part)));

async function main() {
  await source.initialize();
  const authors = source.getRepository("Author");
  const posts = source.getRepository("Post");
  await authors.save({ name: "Ann", posts: [{ title: "One", tags: ["a"], facts: { words: 3 } }, { title: "Two" }] });
  await authors.save({ name: "Bo", posts: [{ title: "Three" }] });
  await authors.upsert({ name: "Ann" }, ["name"]);
  await source.transaction(async (manager) => {
    const post = await manager.findOne("Post", { where: { title: "One" }, lock: { mode: "pessimistic_write" } });
    show(await manager.save("Post", { ...post, state: "published", price: 1.5 }));
  });
  const [page, total] = await authors.findAndCount({ relations: { posts: true }, order: { name: "ASC" }, take: 1 });
  show([total, page.map((author) => [author.name, author.posts.length])]);
  show(await posts.findBy({ state: In(["published"]), tags: ArrayContains(["a"]), title: ILike("o%") }));
  await authors.insert({ name: "Bo" }).catch((error) => show([error.code, error.detail]));
  show((await posts.softDelete({ title: "Two" })).affected);
  show((await authors.delete({ name: "Bo" })).affected);
  show(await posts.find({ withDeleted: true, order: { state: "ASC" } }));
  await source.destroy();
}

main();
