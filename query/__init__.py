"""A PostgreSQL-compatible SQL database whose tables are replicated to every trusted node.

A statement is parsed, bound to the catalog by PostgreSQL's rules, and translated for SQLite, which executes it. A
transaction's changes become a Raft log entry, which each node checks for conflicts when it applies it (`store/`).

The package knows nothing about cluster membership. It runs in the *SQL process*, a child of the daemon. `store/`
runs in the daemon itself.

Folders:
    catalog/     Schemas, tables, roles and privileges
    bound/       Statement trees after name and type resolution
    context/     Settings and per-statement state that functions and cursors use
    parse/       The SQL grammar
    values/      Text and binary forms of values
    resolution/  PostgreSQL's rules for choosing functions, operators and casts
    functions/   Built-in functions
    bind/        Name and type resolution
    emit/        Translation to SQLite
    defining/    DDL statements
    spelling/    Printing bound statements as SQL
    system/      System catalogs and information_schema
    execution/   Statement execution and transactions
    copying/     COPY
    locking/     The lock manager and its clients
    spill/       Temporary files for large results
    session/     Client sessions
    worker/      The worker process for slow statements
    channel/     The connection between the SQL process and the daemon
    pgwire/      The PostgreSQL wire protocol
    store/       Applying committed changes to tables
"""
