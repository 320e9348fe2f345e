"""SQL of other databases, for this one."""

from __future__ import annotations

import pytest

from cli.db.dialects import translated
from mesh.errors import UsageError
from query.parse.statement import parse, split

MYSQL = r"""
CREATE TABLE `guests` (
  `id` int(11) NOT NULL AUTO_INCREMENT, `name` varchar(20) DEFAULT 'it\'s me', PRIMARY KEY (`id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8;
INSERT INTO `guests` (`name`) VALUES ('O\'Neill');
SELECT IFNULL(`name`, '-') FROM `guests` LIMIT 5, 10;
"""


def test_a_script_of_mysql_becomes_one_of_postgresql() -> None:
    made, inserted, asked = split(translated(MYSQL, "mysql"))
    assert "ENGINE" not in made and "IDENTITY" in made
    assert inserted.strip() == """INSERT INTO "guests" ("name") VALUES ('O''Neill')"""
    assert "COALESCE" in asked and "LIMIT 10 OFFSET 5" in asked
    assert all(parse(statement) for statement in (made, inserted, asked))


def test_without_a_dialect_nothing_is_touched() -> None:
    assert translated("select  1 ;", "") == "select  1 ;"


@pytest.mark.parametrize(("text", "dialect"), [("SELECT 1", "dbase"), ("SELECT FROM WHERE (", "mysql")])
def test_what_cannot_be_read_is_refused(text: str, dialect: str) -> None:
    with pytest.raises(UsageError):
        translated(text, dialect)
