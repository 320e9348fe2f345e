"""How functions are called whose arguments no type tells: those about the catalog and the session."""

from __future__ import annotations

OBJECTS = """
create role reader; create role writer; create role idle noinherit; grant reader to writer, idle;
create schema hidden; grant usage on schema hidden to reader;
create table shop (id serial primary key, name text not null unique default 'x', price numeric(9,2) check (price > 0));
create table hidden.sale (id int8 generated always as identity, shop int references shop on delete cascade, day date);
create table "Odd One" ("A" int); create index by_day on hidden.sale (day desc, shop) where shop > 1;
create view cheap as select shop.id from shop where shop.id > 5;
create sequence counter; create sequence little minvalue 1 maxvalue 3 cycle;
create type mood as enum ('sad', 'ok', 'happy');
grant select on shop to reader; grant update (price), insert on shop to writer; grant usage on counter to writer;
comment on table shop is 'all shops'; comment on column shop.name is 'over the door'
"""

_RELATIONS = ("shop", "hidden.sale", '"Odd One"', "cheap", "counter", "shop_pkey", "hidden.by_day")
_TYPES = ("int4", "integer", "text", "numeric", "varchar", "timestamptz", "int8[]", "double precision", "char")
_NO_OID = ("0::oid", "999999999::oid", "null::oid")


def _texts(*words: str) -> tuple[str, ...]:
    return (*(f"'{word}'" for word in words), "null::text")


POOLS = {
    "role": ("'reader'", "'writer'", "'idle'", "'public'", "'nobody'", "'reader'::regrole", "current_user"),
    "role_oid": ("'reader'::regrole", "'writer'::regrole", *_NO_OID),
    "relation": _texts(*_RELATIONS, "sale", "public.shop", "nowhere.shop"),
    "oid": (*(f"'{name}'::regclass" for name in _RELATIONS), *_NO_OID),
    "no_oid": _NO_OID,
    "column": _texts("id", "price", "name", "A", "none"),
    "right": _texts("select", "INSERT", "update", "delete", "usage", "select, update", "select with grant option"),
    "use": _texts("usage", "USAGE", "create", "connect", "temp", "execute", "member", "usage with grant option"),
    "schema": _texts("public", "hidden", "pg_catalog", "nowhere"),
    "sequence": ("'counter'", "'little'", "'shop_id_seq'", "'shop'", "'none'", "null"),
    "type": _texts(*_TYPES, "no_such"),
    "type_oid": (*(f"'{name}'::regtype" for name in _TYPES), *_NO_OID),
    "function": _texts("now()", "abs(int4)", "lower(text)", "none()"),
    "function_oid": (*(f"'{name}'::regprocedure" for name in ("now()", "abs(int4)", "lpad(text,int4)")), *_NO_OID),
    "name": _texts("now", "abs", "abs(int4)", "||/", "+", "+(int4,int4)", '"C"', "reader", "hidden", "none"),
    "setting": _texts("application_name", "lock_timeout", "my.own", "LOCK_TIMEOUT", "none"),
    "value": _texts("60000", "5min", "word"),
    "number": ("0", "1", "2", "3", "-1", "24", "null::int"),
    "mood": ("'sad'::mood", "'ok'::mood", "'happy'::mood", "null::mood"),
    "truth": ("true", "false", "null::bool"),
    "any": ("1", "1.5", "'a'::text", "null::date", "array[1]", "true", "1::int8"),
    "record": _texts('{"a": 1, "b": "x"}', '{"b": [1]}', '{"a": "x"}', '[{"a": 2}, {}]', "[]", "[1]", "3"),
}
"""What may stand in the places of `FORMS`."""

FORMS = r"""
has_(table|any_column|sequence)_privilege  $(<{role}, >{relation}, {right})
has_(table|any_column|sequence)_privilege  $(<{role}, >{oid}, {right})
has_column_privilege  $(<{role}, >{relation}, {column}, {right})
has_column_privilege  $(<{role}, >{oid}, ({number})::int2, {right})
has_schema_privilege  $(<{role}, >{schema}, {use})
has_database_privilege  $(<{role}, >'freecloud<s>', {use})
has_function_privilege  $(<{role}, >{function}, {use})
has_language_privilege  $(<{role}, >'sql<s>', {use})
has_tablespace_privilege  $(<{role}, >'pg_default<s>', {use})
has_type_privilege  $(<{role}, >{type}, {use})
pg_has_role  $(<{role}, >{role}, {use})
acldefault  cardinality($(substr('crsdflLnptFST', abs({number}) % 13 + 1, 1)::"char", 10))
aclexplode  grantee::regrole, privilege_type from pg_class c, $(c.relacl) a where c.oid = {oid} order by 2, a.grantee
col_description  $({oid}, {number})
obj_description  $({oid}<, 'pg_class'>)
shobj_description  $({role_oid}, 'pg_authid')
format_type  $({type_oid}, {number})
to_regclass|row_security_active  $({relation})
to_regtype  $({type})
to_reg(collation|namespace|oper|operator|proc|procedure|role)  $({name})
current_setting  $({setting}<, {truth}>)
set_config  $({setting}, {value}, {truth})
nextval|currval  $({sequence})
setval  $({sequence}, {number}<, {truth}>)
pg_sequence_last_value  $({sequence}) is null
pg_get_serial_sequence  $({relation}, {column})
pg_get_constraintdef  $(oid<, {truth}>) from pg_constraint where conrelid = nullif({oid}, 0) order by conname
pg_get_expr  $(adbin, adrelid<, {truth}>) from pg_attrdef where adrelid = {oid} order by adnum
pg_get_indexdef  $({oid}<, {number}, {truth}>)
pg_get_viewdef  $({oid}<, {truth}>)
pg_get_userbyid  $({role_oid})
pg_get_function_\w+|pg_function_is_visible  $({function_oid})
pg_type_is_visible  $({type_oid})
pg_table_is_visible|pg_get_part\w+|pg_partition_\w+|pg_relation_is_publishable  $({oid})
pg_(?!table_|type_|function_)\w+_is_visible|pg_get_(rule|trigger|statisticsobj)def\w*  $({no_oid})
pg_is_other_temp_schema  $({no_oid})
pg_(indexes|relation|table|total_relation)_size  $({oid}) is null
pg_database_size  $('freecloud<s>') is null
pg_tablespace_size  $('pg_default<s>') is null
pg_tablespace_location  $(1663<+1>)
pg_column_size  $({any}) is null
pg_typeof  $({any})
pg_(cancel|terminate)_backend|pg_blocking_pids  $(999999900 + {number})
pg_sleep  $({number} / 1e6)
pg_sleep_for  $({number} * interval '1 microsecond')
pg_get_keywords  * from $() order by word limit 5 offset 17 * abs({number})
pg_timezone_abbrevs  * from $() where abbrev = 'CE<S>T'
pg_timezone_names  * from $() limit 0
pg_options_to_table  * from $(array['a=1', 'b<=2=3>'])
jsonb?_to_record(set)?  * from $({record}::@) as t (a int, b text)
ntile  $({number}) over (order by n) from generate_series(1, 7) n
enum_(first|last)  $({mood})::text
enum_range  $({mood}<, {mood}>)::text
xidn?eqint4  $('<2>3'::xid, {number})
row_to_json  $(row({any}, {any})<, {truth}>)
now|\w+n_timestamp|(clock|statement)_timestamp|timeofday|random|gen_random_uuid  pg_typeof($()), $() is null
version|pg_backend_pid|pg_jit_available|txid_current|pg_current_xact_id  pg_typeof($()), $() is null
"""
"""Names, and what stands behind SELECT: $ is the function, @ its first word, <…> may be left out. Of what differs from
server to server, or each time, no more is compared than its type, its errors, and whether it is NULL."""
