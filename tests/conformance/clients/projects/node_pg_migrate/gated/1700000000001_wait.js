// Reports that it has started, then keeps the migration lock until its standard input is closed.
exports.up = async (pgm) => {
  console.log("migrating");
  await new Promise((resolve) => process.stdin.on("end", resolve).resume());
  pgm.createTable("made_once", { id: "id" });
};
