-- One in each line: a type, and a default or what is generated. Behind a ~ the text may differ, but not the value.
int default 0
int default '5'
int default -1
int default -2147483648
int default 1.5
int2 default '5'
int8 default 1 + 2
int8 default 3000000000
int8 default -3000000000
int8 default nextval('other."Next"')
int default nextval('other."Next"'::text) * 2
numeric(9, 2) default 0
numeric(9, 2) default '0.00'
numeric(9, 2) default -1.5
numeric(9, 2) default 1 + 2
numeric(9, 2) default 1.5 * 2
numeric default 1e3
float8 default '1.5'
float4 default random() * 10
bool default 'yes'
bool default 1 in (1, 2) and not false
text default 'it''s \ {1 2}'
text default E'a \n b'
text default 1 + 2
text default md5(random()::text)
text default current_user
text default 'n' || lpad(nextval('other."Next"')::text, 5, '0')
text default case when 1 > 0 then 'a' end
text default concat('a', 1, null)
varchar(9) default ''
varchar(9) default 'a' || 'b'
varchar(9) default 'abc'::varchar(2)
varchar(9) default null::varchar
char(3) default 'a'
char(3) default upper('a')
~char(3) default 'a '
"char" default 'a'
bytea default 'ab'
uuid default gen_random_uuid()
date default '2020-1-2'
date default current_date + 1
date default now()
time default '1:00'
timestamp default now() at time zone 'utc'
timestamp default timezone('utc', now())
timestamp(0) default now() + '1 day'
timestamptz default current_timestamp(3)
timestamptz default '2020-01-01 10:00+02'
timestamptz default date_trunc('day', now()) + interval '90 minutes'
timestamptz default 'now'::text::timestamptz
int8 default extract(epoch from now()) * 1000
interval default '1 hour'
~interval minute default '5'
jsonb default '{"b":1,"a":2}'::jsonb
jsonb default jsonb_build_object('a', 1)
json default '{ }'
int[] default '{}'
int8[] default array[1, 2]
text[] default array[]::text[]
varchar(3)[] default array['a', 'b']
inet default '10.0.0.1'
regclass default 'u'::regclass
int as i * 2
int8 as i * 2
numeric(9, 2) as n * i
numeric(9, 2) as n
text as v
text as 'a'
text as v || ' ' || c
varchar(20) as lower(v) || coalesce(s, '')
bool as v in ('a', 'b') and n between 1 and 5
bool as d not in ('2020-1-2', '2020-1-3')
int as case when j ->> 'a' = 'b' then a[1] else 0 end
~text as normalize(v)
