const { DataSource, EntitySchema } = require("typeorm");

const extended = process.env.VERSION === "2";

const Author = new EntitySchema({
  name: "Author",
  columns: {
    id: { type: "uuid", primary: true, generated: "uuid" },
    name: { type: "varchar", length: 80, unique: true, comment: "Shown on posts" },
    createdAt: { type: "timestamptz", createDate: true },
    ...(extended && { email: { type: "citext", nullable: true } }),
  },
  relations: { posts: { type: "one-to-many", target: "Post", inverseSide: "author", cascade: true } },
});

const Post = new EntitySchema({
  name: "Post",
  columns: {
    id: { type: "int", primary: true, generated: true },
    title: { type: "text", nullable: extended },
    state: { type: "enum", enum: ["draft", "published", ...(extended ? ["archived"] : [])], default: "draft" },
    price: { type: "numeric", precision: 8, scale: 2, default: 0 },
    tags: { type: "text", array: true, default: [] },
    facts: { type: "jsonb", nullable: true },
    version: { type: "int", version: true },
    deletedAt: { type: "timestamp", deleteDate: true, nullable: true },
  },
  relations: { author: { type: "many-to-one", target: "Author", onDelete: "CASCADE" } },
  indices: [{ columns: ["title"] }, ...(extended ? [{ columns: ["price"], where: "price > 0" }] : [])],
  checks: [{ expression: "price >= 0" }],
});

module.exports = new DataSource({
  type: "postgres",
  database: process.env.PGDATABASE,
  entities: [Author, Post],
  migrations: ["migrations/*.js"],
});
