# drizzle-kit draws a spinner, so the files that it writes are compared, and only the last line that it prints.
# It has no down migrations: the rollback is a generated migration to the first schema.
kit() { drizzle-kit "$@" >kit.log 2>&1 || { cat kit.log; exit 1; }; tail -n 1 kit.log | sed 's/.*\[✓\]//'; echo; }
export VERSION=1
kit generate --name create
kit migrate
node crud.js
export VERSION=2
kit generate --name extend
kit migrate
schema
kit push
OUT=pulled kit pull
sort pulled/schema.ts
export VERSION=1
kit generate --name revert
kit migrate
cat drizzle/*.sql
schema
export VERSION=2
kit push
schema
