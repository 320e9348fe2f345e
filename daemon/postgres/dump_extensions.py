"""SQL that keeps the operators of a restored database's extensions within reach.

PostgreSQL looks operators up in the search path. If it does not find `=` for citext there, it silently compares the
values as text. Hosting services keep extensions in a schema that they put on the path, and a dump lacks that setting.
"""

# ruff: noqa: S608 - the statements are assembled from constants

HIDDEN_SCHEMAS = """\
SELECT pg_catalog.string_agg(DISTINCT pg_catalog.quote_ident(n.nspname), ', ')
FROM pg_catalog.pg_extension e JOIN pg_catalog.pg_namespace n ON n.oid = e.extnamespace
WHERE n.nspname <> ALL (pg_catalog.current_schemas(true)) AND pg_catalog.has_schema_privilege(n.oid, 'USAGE')"""
"""Lists the schemas that have an extension and are not on the session's search path. It gives NULL for none."""

EXTEND_SESSION_PATH = f"""\
SELECT pg_catalog.set_config('search_path', pg_catalog.concat_ws(', ',
    nullif(nullif(pg_catalog.current_setting('search_path'), ''), '""'), ({HIDDEN_SCHEMAS})), false)"""
"""For the load itself: no dump can name the schema of the operator behind JOIN USING, NULLIF or IS DISTINCT FROM."""

EXTEND_STORED_PATH = f"""\
DO $$ DECLARE
    own_path text := pg_catalog.current_setting('search_path'); path text; is_of_role boolean; hidden text;
BEGIN
    SELECT pg_catalog.substr(setting, 13), s.setrole <> 0 INTO path, is_of_role
    FROM pg_catalog.pg_db_role_setting s LEFT JOIN pg_catalog.pg_database d ON d.oid = s.setdatabase
        LEFT JOIN pg_catalog.pg_roles r ON r.oid = s.setrole, pg_catalog.unnest(s.setconfig) setting
    WHERE (s.setdatabase = 0 OR d.datname = pg_catalog.current_database())
        AND (s.setrole = 0 OR r.rolname = current_user) AND setting LIKE 'search_path=%'
    ORDER BY s.setrole = 0, s.setdatabase = 0 LIMIT 1;
    PERFORM pg_catalog.set_config('search_path', coalesce(path, '"$user", public'), false);
    hidden := ({HIDDEN_SCHEMAS});
    IF hidden IS NOT NULL THEN
        PERFORM ({EXTEND_SESSION_PATH});
        EXECUTE pg_catalog.format('ALTER %s DATABASE %I SET search_path FROM CURRENT',
            CASE WHEN is_of_role THEN 'ROLE CURRENT_USER IN' END, pg_catalog.current_database());
        RAISE WARNING 'added % to the search_path, so that new sessions find the operators of the extensions there',
            hidden;
    END IF;
    PERFORM pg_catalog.set_config('search_path', own_path, false);
END $$"""
"""For later sessions of the database's role. It changes the setting that takes effect for them."""
