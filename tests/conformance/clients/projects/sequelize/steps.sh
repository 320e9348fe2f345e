sequelize db:migrate --to 1-create.js
node crud.js
sequelize db:migrate
schema
sequelize db:migrate:status
sequelize db:migrate:undo
schema
sequelize db:migrate:undo:all
schema
node sync.js
schema
