-- A strict path fails at an operand that is not a number, even after one that is; a lax path skips it.
select document @? 'strict -$[*]', document @? 'lax -$[*]', jsonb_path_query(document, 'strict exists(+$[*])')
    from (values (jsonb '[1, "a"]'), ('["a", 1]'), ('["a"]'), ('[1]'), ('[]')) documents (document);
select jsonb_path_exists('[1, "a"]', 'strict -$[*]');
