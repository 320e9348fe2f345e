-- One query a line; both servers have the tables of shop.sql.
select * from information_schema.table_constraints where table_schema = 'public' and constraint_name !~ 'not_null'
select table_name, count(*) from information_schema.table_constraints where table_schema = 'public' group by 1
select * from information_schema.check_constraints where constraint_schema = 'public' and constraint_name !~ 'not_null'
select * from information_schema.key_column_usage where table_schema = 'public'
select * from information_schema.referential_constraints where constraint_schema = 'public'
select * from information_schema.constraint_column_usage where table_schema = 'public'
select * from information_schema.constraint_table_usage where table_schema = 'public'
select * from information_schema.sequences
select catalog_name, schema_name from information_schema.schemata where schema_name <> 'pg_toast'
select * from information_schema.tables where table_schema = 'public' and table_type = 'BASE TABLE'
select table_name, table_type from information_schema.tables where table_schema in ('pg_catalog', 'information_schema')
select * from information_schema.columns where table_schema = 'public' and table_name <> 'cheap'
select table_name, column_name, data_type, udt_name from information_schema.columns where table_name = 'cheap'
select * from information_schema.table_privileges where table_schema = 'public'
select * from information_schema.role_table_grants where table_schema = 'public'
select * from information_schema.column_privileges where table_schema = 'public'
select * from information_schema.element_types where object_schema = 'public'
select * from information_schema.view_table_usage where view_schema = 'public'
select * from information_schema.information_schema_catalog_name
select * from information_schema.triggers
select * from pg_tables where schemaname in ('public', 'other')
select schemaname, viewname, viewowner from pg_views where schemaname in ('public', 'pg_catalog', 'information_schema')
select * from pg_indexes where schemaname in ('public', 'other')
select * from pg_sequences
select usename, usecreatedb, usesuper, passwd, useconfig from pg_user where usename in ('reader', 'writer')
select rolname, rolsuper, rolinherit, rolcanlogin, rolcreatedb, rolconnlimit from pg_roles where rolname in ('reader', 'writer')
select relname, relkind, relpersistence, relhasindex, relnatts, relchecks, relhasrules, relhastriggers, relam from pg_class where relnamespace = 2200
select relname, relreplident, relowner, relispopulated, relacl, reloptions, relpartbound from pg_class where relnamespace = 2200
select attrelid::regclass, attname, atttypid::regtype, attstattarget, attlen, attnum, attndims, attcacheoff, atttypmod, attbyval from pg_attribute where attrelid >= 16384 and attnum > 0 and attrelid::regclass::text !~ 'toast'
select attrelid::regclass, attnum, attalign, attstorage, attcompression, attnotnull, atthasdef, attidentity, attgenerated, attisdropped, attislocal, attinhcount, attcollation from pg_attribute where attrelid >= 16384 and attnum > 0 and attrelid::regclass::text !~ 'toast'
select indexrelid::regclass, indrelid::regclass, indnatts, indnkeyatts, indisunique, indnullsnotdistinct, indisprimary, indisexclusion, indimmediate, indisvalid, indkey, indcollation, indclass, indoption from pg_index where indrelid >= 16384 and indrelid::regclass::text !~ 'toast'
select conname, connamespace, contype, condeferrable, condeferred, convalidated, conrelid::regclass, conindid::regclass, confrelid::regclass from pg_constraint where conrelid >= 16384
select conname, confupdtype, confdeltype, confmatchtype, conislocal, coninhcount, connoinherit, conkey, confkey, pg_get_constraintdef(oid), pg_get_constraintdef(oid, true) from pg_constraint where conrelid >= 16384
select seqrelid::regclass, seqtypid::regtype, seqstart, seqincrement, seqmax, seqmin, seqcache, seqcycle from pg_sequence
select adrelid::regclass, adnum, pg_get_expr(adbin, adrelid) from pg_attrdef
select objoid::regclass, classoid::regclass, objsubid, description from pg_description where objoid >= 16384 and classoid = 'pg_class'::regclass
select nspname, nspacl from pg_namespace where nspname = 'other'
select * from pg_am
select typname, typlen, typtype, typcategory, typrelid::regclass, typelem::regtype, typarray::regtype, typinput, typoutput from pg_type where typnamespace = 2200
select typname, typlen, typinput, typelem::regtype from pg_type where typnamespace = 'pg_catalog'::regnamespace and typrelid = 0 and typtype = 'b' and typelem = 0
select pg_get_indexdef(c.oid), pg_get_indexdef(c.oid, 1, true), pg_get_indexdef(c.oid, 2, false) from pg_class c where relkind = 'i' and relnamespace = 2200
select pg_get_serial_sequence('shop', 'id'), pg_get_serial_sequence('item', 'id'), pg_get_serial_sequence('item', 'title')
select 'shop'::regclass, 'other.shop'::regclass, '"Odd one"'::regclass, 'pg_class'::regclass, 'information_schema.tables'::regclass
select 'nothing'::regclass
select to_regclass('nothing'), to_regclass('other.shop'), to_regtype('int'), to_regtype('nothing'), to_regrole('reader'), to_regnamespace('other')
select 'int'::regtype, 'timestamptz[]'::regtype, 'numeric'::regtype, 'shop'::regtype, 'shop[]'::regtype
select 'lower'::regproc
select 'pi'::regproc, 'abs(int)'::regprocedure, '+(int,int)'::regoperator, 'reader'::regrole, 'other'::regnamespace
select 1247::regclass, 99999999::regclass, 0::regclass, 23::regtype, 99999999::regtype
select 'abs'::regproc
select format_type(1700, 786438), format_type(1043, 44), format_type(1042, -1), format_type(1184, 3), format_type(null, 1), format_type(99999, 1)
select pg_typeof(1), pg_typeof(1.0), pg_typeof('a'), pg_typeof(now()), pg_typeof(array[1]), pg_typeof(null::text)
select has_table_privilege('reader', 'shop', 'select'), has_table_privilege('reader', 'shop', 'insert'), has_table_privilege('writer', 'shop', 'select'), has_table_privilege('writer', 'shop', 'insert with grant option, delete')
select has_table_privilege('reader', 'item', 'select'), has_table_privilege('shop', 'select'), has_schema_privilege('reader', 'other', 'usage'), has_schema_privilege('reader', 'other', 'create')
select has_table_privilege('nobody', 'shop', 'select')
select has_table_privilege('shop', 'eat')
select has_column_privilege('reader', 'shop', 'name', 'select'), has_column_privilege('reader', 'shop', 'name', 'update'), has_any_column_privilege('writer', 'shop', 'update')
select has_column_privilege('shop', 'nothing', 'select')
select has_database_privilege('reader', current_database(), 'connect'), has_database_privilege('reader', current_database(), 'create'), has_function_privilege('reader', 'abs(int)', 'execute')
select pg_has_role('writer', 'reader', 'member'), pg_has_role('reader', 'writer', 'usage'), pg_has_role('reader', 'member')
select pg_size_pretty(10239::bigint), pg_size_pretty(10240::bigint), pg_size_pretty(-10240::bigint), pg_size_pretty(10485247::bigint), pg_size_pretty(10485248::bigint), pg_size_pretty(9223372036854775807), pg_size_pretty(1234567.5), pg_size_pretty(20480.5)
select pg_size_bytes('1.5 kB'), pg_size_bytes('10'), pg_size_bytes(' -3 MB '), pg_size_bytes('1e3')
select pg_size_bytes('1 xx')
select current_database(), current_schema, current_schemas(true), current_schemas(false), current_user, session_user, user
select obj_description('shop'::regclass), obj_description('shop'::regclass, 'pg_class'), col_description('shop'::regclass, 4), col_description('shop'::regclass, 1), obj_description(2, 'pg_am')
select pg_get_userbyid(10), pg_get_userbyid(99999), pg_get_function_result('abs(int)'::regprocedure), pg_get_function_arguments('format(text,"any")'::regprocedure)
select setval('ticket', 500), nextval('ticket'), currval('ticket'), lastval()
select setval('ticket', 500, false), nextval('ticket'), nextval('ticket')
select setval('ticket', 0)
select nextval('shop')
select currval('shop_id_seq')
select name, setting, unit, context, vartype, min_val, max_val, enumvals, boot_val from pg_settings where name in ('work_mem', 'DateStyle', 'bytea_output', 'statement_timeout', 'search_path')
select current_setting('work_mem'), current_setting('no.such', true)
select current_setting('nothing')
select set_config('application_name', 'me', false), current_setting('application_name')
select grantor::regrole, grantee::regrole, privilege_type, is_grantable from pg_class c, aclexplode(c.relacl) where relname = 'shop' and relnamespace = 2200
select c.relname, d.refobjid::regclass, d.refobjsubid, d.deptype from pg_depend d join pg_class c on c.oid = d.objid where d.refclassid = 'pg_class'::regclass and d.classid = 'pg_class'::regclass and c.relkind = 'S'
select pg_is_in_recovery(), pg_client_encoding(), getdatabaseencoding(), pg_encoding_to_char(6), pg_char_to_encoding('utf8')
select count(*) from pg_trigger where not tgisinternal
select tableoid::regclass, oid::regclass from pg_class where relname = 'ticket'
