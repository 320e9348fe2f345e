const { Kysely, Migrator, PostgresDialect, sql } = require("kysely");
const { jsonArrayFrom } = require("kysely/helpers/postgres");
const { Pool } = require("pg");

const db = new Kysely({ dialect: new PostgresDialect({ pool: new Pool() }) });
const show = (value) => console.log(JSON.stringify(value));

const migrations = {
  "1_create": {
    async up({ schema }) {
      await schema.createType("species").asEnum(["dog", "cat"]).execute();
      await schema
        .createTable("person")
        .addColumn("id", "serial", (column) => column.primaryKey())
        .addColumn("name", "varchar(80)", (column) => column.notNull().unique())
        .addColumn("created_at", "timestamptz", (column) => column.notNull().defaultTo(sql`now()`))
        .execute();
      await schema
        .createTable("pet")
        .addColumn("id", "integer", (column) => column.generatedAlwaysAsIdentity().primaryKey())
        .addColumn("owner_id", "integer", (column) => column.references("person.id").onDelete("cascade").notNull())
        .addColumn("species", sql`species`, (column) => column.notNull())
        .addColumn("facts", "jsonb")
        .execute();
      await schema.createIndex("pet_owner").on("pet").column("owner_id").execute();
    },
    async down({ schema }) {
      await schema.dropTable("pet").execute();
      await schema.dropTable("person").execute();
      await schema.dropType("species").execute();
    },
  },
  "2_extend": {
    async up({ schema }) {
      await schema.alterTable("pet").addColumn("age", "int2", (column) => column.notNull().defaultTo(0)).execute();
      await schema.alterTable("person").alterColumn("name", (column) => column.setDataType("text")).execute();
      await schema.createView("cats").as(db.selectFrom("pet").select("id").where("species", "=", "cat")).execute();
    },
    async down({ schema }) {
      await schema.dropView("cats").execute();
      await schema.alterTable("person").alterColumn("name", (column) => column.setDataType("varchar(80)")).execute();
      await schema.alterTable("pet").dropColumn("age").execute();
    },
  },
};

async function crud() {
  await db.transaction().execute(async (trx) => {
    show(await trx.insertInto("person").values([{ name: "Ann" }, { name: "Bo" }]).returning("id").execute());
    const pets = [{ owner_id: 1, species: "cat", facts: { lives: 9 } }, { owner_id: 1, species: "dog" }, { owner_id: 2, species: "dog" }];
    show(await trx.insertInto("pet").values(pets).returningAll().execute());
  });
  const rename = (conflict) => conflict.column("name").doUpdateSet({ name: "Anna" });
  show(await db.insertInto("person").values({ name: "Ann" }).onConflict(rename).returning(["id", sql`xmax = 0`.as("inserted")]).execute());
  show(await db.updateTable("pet").set({ species: "cat" }).where("id", "=", 3).returningAll().execute());
  const pets = (query) => query.selectFrom("pet").select(["species", "facts"]).whereRef("owner_id", "=", "person.id").orderBy("species");
  show(await db.selectFrom("person").select((query) => ["name", jsonArrayFrom(pets(query)).as("pets")]).orderBy("id").execute());
  show(String((await db.deleteFrom("person").where("name", "=", "Bo").executeTakeFirst()).numDeletedRows));
  show(await db.selectFrom("pet").select(db.fn.countAll().as("pets")).execute());
}

async function introspect() {
  (await db.introspection.getTables()).forEach(show);
}

async function migrate(method) {
  const { error, results } = await new Migrator({ db, provider: { getMigrations: async () => migrations } })[method]();
  if (error) throw error;
  show(results);
}

const command = process.argv[2];
({ crud, introspect }[command] ?? migrate)(command).then(() => db.destroy());
