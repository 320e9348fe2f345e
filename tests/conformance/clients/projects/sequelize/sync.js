// Creates the tables from the models, then alters them for an enum with one more label.
async function main() {
  for (const [states, options] of [[["draft", "published"], {}], [["draft", "review", "published"], { alter: true }]]) {
    const { db } = require("./models")(states);
    await db.sync(options);
    await db.close();
  }
}

main();
