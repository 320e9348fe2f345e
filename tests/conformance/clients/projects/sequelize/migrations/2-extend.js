exports.up = async (queries, { ENUM, TEXT }) => {
  await queries.addColumn("Authors", "role", { type: ENUM("writer", "editor"), allowNull: false, defaultValue: "writer" });
  await queries.changeColumn("Posts", "title", { type: TEXT, allowNull: false });
  await queries.renameColumn("Posts", "facts", "details");
  await queries.addConstraint("Posts", { type: "unique", fields: ["title"], name: "one_title" });
};

exports.down = async (queries, { STRING }) => {
  await queries.removeConstraint("Posts", "one_title");
  await queries.renameColumn("Posts", "details", "facts");
  await queries.changeColumn("Posts", "title", { type: STRING });
  await queries.removeColumn("Authors", "role");
};
