# The migrations are generated from the difference between the entities and the database.
run() { typeorm "$@" --dataSource source.js; }
export VERSION=1
run migration:generate migrations/create --outputJs --timestamp 1700000000001
run migration:run
node crud.js
run schema:log
export VERSION=2
run migration:generate migrations/extend --outputJs --timestamp 1700000000002
cat migrations/*
run migration:run
schema
run schema:log
run migration:show
run migration:revert
schema
run schema:drop >dropped.log # in the order of a query without ORDER BY
schema
