development:
  adapter: postgresql
  encoding: unicode
  database: <%= ENV["PGDATABASE"] %>
  migrations_paths: <%= ENV.fetch("MIGRATIONS", "db/migrate") %>
