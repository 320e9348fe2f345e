exports.up = (pgm) => {
  pgm.createExtension("uuid-ossp", { ifNotExists: true });
  pgm.createType("post_state", ["draft", "published"]);
  pgm.createTable("authors", {
    id: "id",
    token: { type: "uuid", notNull: true, default: pgm.func("uuid_generate_v4()") },
    name: { type: "varchar(80)", notNull: true, unique: true, comment: "Shown on posts" },
    created_at: { type: "timestamp", notNull: true, default: pgm.func("current_timestamp") },
  });
  pgm.createTable("posts", {
    id: "id",
    author_id: { type: "integer", notNull: true, references: "authors", onDelete: "CASCADE" },
    title: { type: "text", notNull: true },
    state: { type: "post_state", notNull: true, default: "draft" },
    edits: { type: "integer", notNull: true, default: 0 },
  });
  pgm.createIndex("posts", "author_id");
  pgm.createTrigger(
    "posts",
    "count_edits",
    { when: "BEFORE", operation: "UPDATE", level: "ROW", language: "plpgsql" },
    "BEGIN NEW.edits := OLD.edits + 1; RETURN NEW; END",
  );
};
