const { relations } = require("drizzle-orm");
const { index, integer, jsonb, pgEnum, pgTable, serial, text, timestamp, uuid, varchar } = require("drizzle-orm/pg-core");

const extended = process.env.VERSION === "2";

const state = pgEnum("state", ["draft", ...(extended ? ["review"] : []), "published"]);

const authors = pgTable("authors", {
  id: serial().primaryKey(),
  token: uuid().notNull().defaultRandom(),
  name: varchar({ length: 80 }).notNull().unique(),
  createdAt: timestamp("created_at", { withTimezone: true }).notNull().defaultNow(),
});

const posts = pgTable(
  "posts",
  {
    id: integer().primaryKey().generatedAlwaysAsIdentity(),
    authorId: integer("author_id").notNull().references(() => authors.id, { onDelete: "cascade" }),
    title: text().notNull(),
    state: state().notNull().default("draft"),
    facts: jsonb(),
    ...(extended && { views: integer().notNull().default(0) }),
  },
  (table) => [index("posts_author").on(table.authorId), ...(extended ? [index("posts_facts").using("gin", table.facts)] : [])],
);

const authorRelations = relations(authors, ({ many }) => ({ posts: many(posts) }));
const postRelations = relations(posts, ({ one }) => ({ author: one(authors, { fields: [posts.authorId], references: [authors.id] }) }));

module.exports = { state, authors, posts, authorRelations, postRelations };
