"""SQL that puts off the check constraints of a dump whose results can change, such as `CHECK (due > now())`.

pg_dump creates checks before it loads the rows, so one row that no longer passes would fail the whole restore. These
statements run as the database's role, in the load's transaction.
"""

SET_ASIDE = """\
DO $$ DECLARE checks jsonb; item jsonb; BEGIN
    SELECT coalesce(jsonb_agg(jsonb_build_object(
        'kind', CASE WHEN contypid = 0 THEN 'TABLE' ELSE 'DOMAIN' END,
        'object', CASE WHEN contypid = 0 THEN conrelid::regclass::text ELSE contypid::regtype::text END,
        'name', conname, 'definition', pg_get_constraintdef(k.oid), 'comment', obj_description(k.oid, 'pg_constraint')
    )), '[]') INTO checks
    FROM pg_constraint k
    WHERE contype = 'c' AND convalidated AND coninhcount = 0 AND k.xmin = pg_current_xact_id()::xid AND (
        conbin::text LIKE '%SQLVALUEFUNCTION%' OR EXISTS (
            SELECT FROM regexp_matches(conbin::text, 'funcid ([0-9]+)', 'g') AS called
            JOIN pg_proc p ON p.oid = called[1]::oid JOIN pg_language l ON l.oid = p.prolang
            WHERE p.provolatile <> 'i' OR l.lanpltrusted AND p.oid >= 16384));
    FOR item IN SELECT jsonb_array_elements(checks) LOOP
        EXECUTE format('ALTER %s %s DROP CONSTRAINT %I', item->>'kind', item->>'object', item->>'name');
    END LOOP;
    PERFORM set_config('freecloud.checks', checks::text, true);
END $$"""

PUT_BACK = """\
DO $$ DECLARE item jsonb; target text; BEGIN
    FOR item IN SELECT jsonb_array_elements(current_setting('freecloud.checks')::jsonb) LOOP
        target := format('%s %s', item->>'kind', item->>'object');
        EXECUTE format('ALTER %s ADD CONSTRAINT %I %s NOT VALID', target, item->>'name', item->>'definition');
        EXECUTE format('COMMENT ON CONSTRAINT %I ON %s IS %L',
            item->>'name', regexp_replace(target, '^TABLE ', ''), item->>'comment');
        BEGIN
            EXECUTE format('ALTER %s VALIDATE CONSTRAINT %I', target, item->>'name');
        EXCEPTION WHEN OTHERS THEN
            RAISE WARNING 'the check % of % is NOT VALID, and applies only to new rows: %',
                item->>'name', item->>'object', SQLERRM;
        END;
    END LOOP;
END $$"""
