module.exports = {
  dialect: "postgresql",
  schema: "./schema.js",
  out: process.env.OUT ?? "drizzle",
  dbCredentials: { url: `postgres:///${process.env.PGDATABASE}` },
};
