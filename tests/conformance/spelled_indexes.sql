-- One index of t in each line; ON CONFLICT has to find the unique ones. Behind a ~ the text may differ.
(i desc, v nulls first, i desc nulls last)
(lower(v) desc, i, lower(c))
((i + 1), (n * 2))
((v::text), (s::varchar(3)), (i::int8))
((lower(v) || upper(s)), (-i))
((z at time zone 'UTC'), extract(year from d), ((z at time zone 'UTC')::date))
(((j ->> 'n')::int), (a[1]), (array[i, b]))
((v like 'a%'), (s similar to 'a'), (i is null))
(int8(i), (1), ('a'::text))
(i) where y
~(i) where true
(i) where v like 'a%' and j ? 'a' and f > 0
(i) where i = any (a) or (i, v) < (1, 'a')
unique (lower(v), (j ->> 'a'))
unique (coalesce(v, ''), nullif(n, 0), greatest(i, b))
unique (trim(v), substring(s from 1 for 2), md5(c))
unique ((case when v in ('a', 'b') then i end), (case v when 'a' then 1 else n end))
unique (jsonb_extract_path_text(j, 'a'))
unique (i) where not y
unique (i) where z is not null and v <> '' and b > -1
unique (i) where v in ('a', 'b')
unique (i) where v not in ('a', 'b')
unique (i) where s not in ('x', 'y') and c in ('a ', 'b')
unique (i) where i in (1, 2, null) and b in (2, 3) and i not in (5, 3000000000)
unique (i) where i not in (2, null)
unique (i) where b in (2) and v not in ('a')
unique (i) where s in ('x', 'y', v)
unique (i) where d in ('2020-1-2', '2020-1-3')
unique (i) where i between 1 and 5 and b not between 5 and 9 and i between symmetric 3 and 0
unique (i) where (i, v) in ((1, 'b'), (2, 'c'))
unique (i) where v is distinct from 'a' and y is true
unique (i) where v = any (array['a', 'b']) and b <> all (array[i, 7])
unique (i) where c = any (array['a ', 'b'])
~unique (i) where s is distinct from null
~unique (i) where b in (1, 2, i)
~(v varchar_pattern_ops, s collate "C") include (i)
~(normalize(v))
