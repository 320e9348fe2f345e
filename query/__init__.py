"""The SQL database: PostgreSQL's language and answers, over tables that every trusted node has.

A statement is parsed, bound to the catalog by PostgreSQL's rules, and written anew for SQLite, which finds the rows.
What it changes becomes an entry of the ledger (`store/`), certified on each node when it is applied.

This package never knows who is a member, and decides about no node. It runs in a process of its own beside the
daemon, all but `store/`, which the daemon applies.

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
    retrace/     Emulation of PostgreSQL's error order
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
