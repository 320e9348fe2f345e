"""Definitions as changes of the catalog, and steps for the session."""

from __future__ import annotations

import pytest

from query.catalog.definitions import Index, Sequence, View
from query.defining.plan_types import Convert, Fill, Verify
from query.errors import SqlError
from query.parse.written_queries import written
from tests.unit.query.defining.definer import Definer


@pytest.fixture
def definer() -> Definer:
    return Definer()


def view(definer: Definer, name: str) -> View:
    found = definer.catalog.search(5, ("public",), name)
    assert isinstance(found, View)
    return found


def test_nameless_constraints_get_postgresqls_names(definer: Definer) -> None:
    definer.run("create table p (id int primary key); create table t (a int unique check (a > 0) references p, b text)")
    table = definer.table("t")
    names = [each.name for each in (*table.keys, *table.checks, *table.foreign_keys)]
    assert names == ["t_a_key", "t_a_check", "t_a_fkey"]


def test_a_serial_column_goes_on_when_its_sequence_is_renamed(definer: Definer) -> None:
    definer.run("create table t (id serial); alter sequence t_id_seq rename to other")
    sequence = next(found for _, found in definer.catalog.objects.values() if isinstance(found, Sequence))
    assert definer.table("t").columns[0].default == f"nextval('{sequence.oid}'::regclass)"


def test_a_refused_definition_changes_nothing(definer: Definer) -> None:
    definer.run("create table t (a int)")
    before = definer.catalog
    with pytest.raises(SqlError, match="multiple primary keys"):
        definer.run("create table u (a int primary key, b int primary key)")
    assert definer.catalog is before


def test_a_new_column_with_a_default_is_filled_and_one_without_is_verified(definer: Definer) -> None:
    definer.run("create table t (a int)")
    (fill,) = definer.run("alter table t add b int default 5").steps
    assert isinstance(fill, Fill)
    assert written(fill.statement).split() == ["UPDATE", "public.t", "SET", "b", "=", "5"]
    (verify,) = definer.run("alter table t add c int not null").steps
    assert isinstance(verify, Verify)
    assert verify.refusal.sqlstate == "23502"


def test_another_type_is_computed_from_the_old_rows(definer: Definer) -> None:
    definer.run("create table t (a int, b text)")
    (step,) = definer.run("alter table t alter a type text, alter b type int using length(b)").steps
    assert isinstance(step, Convert)
    values = [written(assignment.value) for assignment in step.statement.assignments]
    assert values == ["a", "length(b)"]


def test_a_new_key_looks_for_duplicates_that_are_there(definer: Definer) -> None:
    definer.run("create table t (a int)")
    (step,) = definer.run("alter table t add unique (a)").steps
    assert isinstance(step, Verify)
    assert (step.key, step.wrong) == ("a", "is duplicated.")


def test_a_view_goes_on_when_its_table_is_renamed_and_grows(definer: Definer) -> None:
    definer.run("create table t (a int, b int); create view v as select * from t")
    definer.run("alter table t rename to u; alter table u rename a to z; alter table u add c int")
    found = view(definer, "v")
    assert found.query.split() == ["SELECT", "t.a,", "t.b", "FROM", "public.u", "t(a)"]
    assert [column.name for column in found.columns] == ["a", "b"]


def test_a_natural_join_in_a_view_goes_by_the_columns_that_there_were(definer: Definer) -> None:
    definer.run("create table t (a int, b int); create table u (b int, c int)")
    definer.run("create view v as select a from t natural join u; alter table u add a int")
    assert "USING (b)" in view(definer, "v").query
    definer.run("create view w as select * from v")
    with pytest.raises(SqlError, match="other objects depend on it"):
        definer.run("alter table u drop b")


def test_to_drop_with_cascade_takes_all_that_depends(definer: Definer) -> None:
    definer.run("create table t (a int primary key); create table u (a int references t); create index on t (a)")
    definer.run("create view v as select * from t; create view w as select * from v")
    planned = definer.run("drop table t cascade")
    assert sum(now is None for _, now in planned.changes) == 4  # the table, its index, two views
    assert definer.table("u").foreign_keys == ()
    assert [notice.text for notice in planned.notices] == ["drop cascades to 3 other objects"]


def test_what_a_dropped_column_was_in_goes_with_it(definer: Definer) -> None:
    definer.run("create table t (a int, b int unique, c serial, check (a > b)); create index i on t (b)")
    definer.run("alter table t drop b, drop c")
    table = definer.table("t")
    assert (table.keys, table.checks) == ((), ())
    assert [column.name for column in table.columns] == ["a", "", ""]
    assert not [found for _, found in definer.catalog.objects.values() if isinstance(found, Index | Sequence)]


def test_truncate_empties_those_that_refer_to_the_table_only_if_told_so(definer: Definer) -> None:
    definer.run("create table t (a serial primary key); create table u (a int references t)")
    with pytest.raises(SqlError, match="cannot truncate a table referenced in a foreign key constraint"):
        definer.run("truncate t")
    planned = definer.run("truncate t restart identity cascade")
    assert planned.emptied == (definer.table("t").oid, definer.table("u").oid)
    assert [value for _, value in planned.restarted] == [1]


def test_an_index_that_sqlite_can_have_is_told_to_it(definer: Definer) -> None:
    definer.run("create table t (a int, b text); create index i on t ((a + 1)) where a > 3")
    index = next(found for _, found in definer.catalog.objects.values() if isinstance(found, Index))
    assert (index.parts[0].expression, index.where) == ("(a + 1)", "(a > 3)")
    assert "c1" in index.stored_where


def test_a_unique_index_on_an_expression_is_one_on_a_hidden_column(definer: Definer) -> None:
    definer.run("create table t (a int, b text)")
    verify, fill = definer.run("create unique index on t (lower(b))").steps
    assert isinstance(verify, Verify)
    assert isinstance(fill, Fill)
    hidden = definer.table("t").columns[-1]
    assert (hidden.name, hidden.generated, hidden.is_visible) == ("lower(b)", "lower(b)", False)
    definer.run("drop index t_lower_idx")
    assert definer.table("t").columns[-1].dropped
