const { DataTypes, Sequelize } = require("sequelize");

module.exports = (states) => {
  const db = new Sequelize({ ...require("./config/config"), logging: false });
  const Author = db.define("Author", { name: { type: DataTypes.STRING(80), allowNull: false, unique: true } });
  const Post = db.define("Post", {
    title: DataTypes.STRING,
    state: { type: DataTypes.ENUM(...states), defaultValue: "draft" },
    facts: DataTypes.JSONB,
  });
  Author.hasMany(Post);
  return { db, Author, Post };
};
