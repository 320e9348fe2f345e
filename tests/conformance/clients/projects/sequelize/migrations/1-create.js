exports.up = async (queries, { DATE, ENUM, INTEGER, JSONB, STRING }) => {
  const id = { type: INTEGER, primaryKey: true, autoIncrement: true };
  const times = { createdAt: { type: DATE, allowNull: false }, updatedAt: { type: DATE, allowNull: false } };
  await queries.createTable("Authors", { id, name: { type: STRING(80), allowNull: false, unique: true }, ...times });
  await queries.createTable("Posts", {
    id,
    AuthorId: { type: INTEGER, references: { model: "Authors", key: "id" }, onDelete: "CASCADE" },
    title: { type: STRING, comment: "Shown in lists" },
    state: { type: ENUM("draft", "published"), defaultValue: "draft" },
    facts: JSONB,
    ...times,
  });
  await queries.addIndex("Posts", ["AuthorId", "state"]);
};

exports.down = async (queries) => {
  await queries.dropTable("Posts");
  await queries.dropTable("Authors");
  await queries.dropAllEnums();
};
