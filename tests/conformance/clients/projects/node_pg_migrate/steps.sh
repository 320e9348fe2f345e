node-pg-migrate up 1
node crud.js
node-pg-migrate up
schema
node-pg-migrate up
node-pg-migrate down
schema
node-pg-migrate down
