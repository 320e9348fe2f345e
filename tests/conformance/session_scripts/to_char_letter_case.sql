-- Every pattern in upper, lower and mixed case.
set timezone = 'America/St_Johns';
create view cases (spell) as values ('upper'), ('lower'), ('mixed');
create table patterns (kind text, pattern text);
insert into patterns
select kind, case spell when 'upper' then word when 'lower' then lower(word) else initcap(word) end
from cases, (values
    ('time', 'AM A.M. PM P.M. CC DDD DD FF1 FF2 FF3 FF4 FF5 FF6 FX HH24 HH12 HH IDDD IW IYYY IYY IY I J MI MM MS Q RM'),
    ('time', 'SSSSS SSSS SS US WW W Y,YYY YYYY YYY YY Y FMMM HHTH MMSP'),
    ('date', 'AD A.D. BC B.C. DAY DY D ID MONTH MON OF TZH TZM TZ FMOF TMMONTH'),
    ('number', 'B C D FM G L MI PL PR RN SG SP S TH V EEEE')
) lists (kind, words), string_to_table(words, ' ') word;
select pattern, to_char(timestamptz '2021-01-03 18:04:05.678912+00', pattern), to_char(timestamp '0044-03-15 BC', pattern)
    from patterns where kind <> 'number' order by pattern collate "C";
select pattern, to_char(interval '14 months 3 days 27:04:05.5', pattern) from patterns
    where kind = 'time' and pattern !~ '^[A-Z][^A-Z]*[a-z]' order by pattern collate "C";
select pattern, to_char(485, '9999' || pattern), to_char(-12.5, '9999' || pattern), to_char(3.25::float8, '09' || pattern)
    from patterns where kind = 'number' order by pattern collate "C";
select to_timestamp('2020 +05:30', 'yyyy tzh:tzm');
select to_char(interval '1 hour', 'tzh');
select to_char(1, 'b9eeee');
select to_number('12', '99v');
