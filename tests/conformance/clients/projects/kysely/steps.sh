node app.js migrateUp
node app.js crud
node app.js migrateToLatest
schema
node app.js introspect
node app.js migrateDown
schema
node app.js migrateDown
