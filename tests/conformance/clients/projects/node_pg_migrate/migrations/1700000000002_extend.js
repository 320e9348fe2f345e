exports.up = (pgm) => {
  pgm.addColumns("posts", { tags: { type: "text[]", notNull: true, default: "{}" } });
  pgm.renameColumn("posts", "title", "headline");
  pgm.renameTypeValue("post_state", "published", "live");
  pgm.addConstraint("posts", "has_headline", { check: "headline <> ''" });
  pgm.createIndex("posts", "tags", { method: "gin" });
  pgm.createMaterializedView("post_counts", {}, "SELECT state, count(*) AS posts FROM posts GROUP BY state");
};
