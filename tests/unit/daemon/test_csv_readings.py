"""An import reads each value as the file means it, keeps it as text, or asks."""

from itertools import count

import pytest

from daemon.sql.importing.loading import ImportOptions, NoProgress, import_sheet, open_sheet
from daemon.web.problems import QuestionError, problem
from mesh.errors import UsageError
from query.pgwire.client_protocol import Done


class EmptyDatabase:
    """Has no table, and keeps the rows that are copied into a new one."""

    def rows(self, statement):
        return iter(())

    def ask(self, statement, blocks):
        self.copied = [line.split("\t") for line in b"".join(blocks).decode().splitlines()]
        yield Done(f"COPY {len(self.copied)}")

    def note(self, text):
        pass

    warn = note


@pytest.fixture
def read(tmp_path):
    """Return a function that imports a file, gives the numbered answers, and describes the columns."""

    def run(content, *answers):
        (path := tmp_path / "a.csv").write_bytes(content if isinstance(content, bytes) else content.encode())
        options, database = ImportOptions("a.csv"), EmptyDatabase()
        for asked in count():
            try:
                imported = import_sheet(open_sheet(path, options), database, "a", options, NoProgress(), database)
                break
            except QuestionError as question:
                if asked == len(answers):
                    raise
                options = options.with_answer(problem(question)["choices"][answers[asked]])
        assert asked == len(answers)
        run.names = [column["name"] for column in imported["columns"]]
        columns = zip(imported["columns"], zip(*database.copied, strict=True), strict=True)
        return [" ".join((column["type"], *values)) for column, values in columns]

    return run


@pytest.mark.parametrize(
    ("content", "columns"),
    [
        (
            "Ord;Menge;Preis\n1.1;1.250;0,12 €\n1.10;40;7,90 €\n2.1;12.500;0,89 €\n",
            ["text 1.1 1.10 2.1", "bigint 1250 40 12500", "text 0,12 € 7,90 € 0,89 €"],
        ),
        ("a;b\n100.200;12,50\n100.201;7,90\n", ["text 100.200 100.201", "numeric 12.50 7.90"]),
        ("a,b\n100.200,12.50\n100.300,7.90\n", ["text 100.200 100.300", "numeric 12.50 7.90"]),
        ("a;b\n10.100.100.200;0,5\n192.168.100.200;1\n", ["text 10.100.100.200 192.168.100.200", "numeric 0.5 1"]),
        ('a,b\n"100,200",2.5\n"101,305,410",3\n', ["text 100,200 101,305,410", "numeric 2.5 3"]),
        ('a,b\n"1,2",x\n"3",y\n', ["text 1,2 3", "text x y"]),
        ("a,b\n123 456 789,007\n", ["text 123 456 789", "text 007"]),
        ("version,user_id\n1.10,1.0\n2.20,2.0\n", ["text 1.10 2.20", "numeric 1.0 2.0"]),
        ("version,day\n10.11.12,05.02.24\n", ["text 10.11.12", "date 2024-02-05"]),
        ("price,kg\n12.50,1.250\n3.5,2.125\n", ["numeric 12.50 3.5", "numeric 1.250 2.125"]),
        ("lat,lon\n35.689,139.692\n-33.868,151.210\n", ["numeric 35.689 -33.868", "numeric 139.692 151.210"]),
        ('a,b\n"250,000",1.5\n"315,500",2\n', ["bigint 250000 315500", "numeric 1.5 2"]),
        ("a;b\n52.520008;12,50\n", ["numeric 52.520008", "numeric 12.50"]),
        ("item,price\npen,2.5\nink,4.10\n", ["text pen ink", "numeric 2.5 4.10"]),
        ("a;b\n2,5;x\n7,5;y\n", ["numeric 2.5 7.5", "text x y"]),
        ("Menge;b\n2,5;x\n", ["numeric 2.5", "text x"]),
        ("a\tb\n12.50\tx\n", ["numeric 12.50", "text x"]),
        ("a,b\n01/02/2024,31/01/2024\n", ["date 2024-02-01", "date 2024-01-31"]),
        ("Betrag\n12,50\n7\n8\n", ["numeric 12.50 7 8"]),
        ("Carrier,Name\nAA,American\n", ["text AA", "text American"]),
        ("fruit,shade\nApple,Red\n", ["text Apple", "text Red"]),
        ("Crop,2023\nRye,12\n", ["text Rye", "bigint 12"]),
        ("Q1,Q2\n1,2\n", ["bigint 1", "bigint 2"]),
        ("Monat;Tel;n\n10.2024;555.1230;0,5\n", ["text 10.2024", "text 555.1230", "numeric 0.5"]),
        ("Here it is:\n```csv\na,b\nx,1\n```\n", ["text x", "bigint 1"]),
        ('a,b\nx,"```\n```"\ny,z\n', ["text x y", "text ```\\n``` z"]),
    ],
)
def test_a_file_with_one_reading_needs_no_question(read, content, columns):
    assert read(content) == columns


@pytest.mark.parametrize(
    ("content", "readings"),
    [
        ("a;b\n1.1;1.250\n1.2;40\n", ["numeric 1.250 40", "bigint 1250 40", "text 1.250 40"]),
        ("a;b\n10.2024;1.250\n11.2024;40\n", ["numeric 1.250 40", "bigint 1250 40", "text 1.250 40"]),
        ("Sales report,Q1\nproduct,weight\n,kg\npen,1\n", ["bigint 1", "bigint 1", "text weight kg 1"]),
        ("city,population\nStadt,Einwohner\nRom,1\nOslo,4\n", ["bigint 1 4", "bigint 1 4", "text Einwohner 1 4"]),
        ("Staff list,Internal\nname,city\nAnn,Rome\n", ["text Rome", "text Rome"]),
        (",age,score\nAnn,absent,sick\nBo,1,2\n", ["bigint 2", "bigint 2", "text sick 2"]),
        ("a,b\nx,10\ny,25\n,35\n", ["bigint 10 25", "bigint 10 25 35"]),
        ("a,b\nx,10\ny,25\nAverage,17.5\n", ["bigint 10 25", "numeric 10 25 17.5"]),
        ("a,b\nx,10\ny,25\nz,102\nEverything,137\n", ["bigint 10 25 102", "bigint 10 25 102 137"]),
        ("a;b\nx;1 €\nGesamtsumme;1 €\n", ["text 1 €", "text 1 € 1 €"]),
        ("a,b\nx,1\nSubtotal,1\ny,2\nSubtotal,2\nTotal,3\n\nSource: shop\n", ["bigint 1 2"]),
        ("a,b\n1,10\n2,25\nMade with care\n", ["bigint 10 25", "bigint 10 25 \\N"]),
        ("a,b\n1.1,1.250\n1.2,40\n", ["numeric 1.250 40", "bigint 1250 40", "text 1.250 40"]),
        ("a;b\n0,5;10.200\n1;10.201\n", ["bigint 10200 10201", "text 10.200 10.201"]),
        ('a,b\nx,"38,40"\n', ["numeric 38.40", "text 38,40"]),
        ("a;rooms\nx;1,2\ny;3,4\n", ["numeric 1.2 3.4", "text 1,2 3,4"]),
        ("a\tb\nx\t1,2\n", ["numeric 1.2", "text 1,2"]),
        ("a,b\n31.01.2024,01/02/2024\n", ["date 2024-02-01", "date 2024-01-02", "text 01/02/2024"]),
        ("a,b\nx,24-01-15\n", ["date 2015-01-24", "date 2024-01-15", "text 24-01-15"]),
        ("a,b\nx,40-11-18\n", ["date 1940-11-18", "text 40-11-18"]),
        ("Anna,Berlin\nBo,Paris\n", ["text Berlin Paris", "text Paris"]),
        ("ann,user\nbo,admin\n", ["text user admin", "text admin"]),
        ("Anna,1990\nBo,1985\n", ["bigint 1990 1985", "bigint 1985"]),
        ("ann,a@example.org\nbo,b@example.org\n", ["text a@example.org b@example.org", "text b@example.org"]),
        ("Pen,AB-1\nInk,CD-22\n", ["text AB-1 CD-22", "text CD-22"]),
        ("Pen,5 €\nInk,7 €\n", ["text 5 € 7 €", "text 7 €"]),
        ("a,b\nx,1\ny,2\nTotal,3\n", ["bigint 1 2", "bigint 1 2 3"]),
        ("a,b\nx,Цена\n".encode("cp1251"), ["text Öåíà", "text Öĺíŕ", "text Цена"]),
    ],
)
def test_each_answer_to_a_question_gives_its_reading(read, content, readings):
    assert [read(content, answer)[-1] for answer in range(len(readings))] == readings


@pytest.mark.parametrize(
    ("header", "names"),
    [
        ("name,price,weight\n,EUR,kg", "name price weight"),
        ("name,price,weight\n[-],[ct],(troy oz)", "name price weight"),
        ("name,price,weight\n----,-----,------", "name price weight"),
        ("Item,Price,Price\n,EUR,USD", "item price_eur price_usd"),
        ("Name,Sales,\n,2023,2024", "name sales_2023 sales_2024"),
        ("Report\nName,Price,\n,net,gross\n,EUR,EUR", "name price_net price_gross"),
        ("Sales report,,Draft\nname,net,gross", "name net gross"),
        ("Account:,12345,EUR\nPeriod:,Jan,2024\nname,net,gross", "name net gross"),
    ],
)
def test_a_header_of_several_rows_with_one_reading_needs_no_question(read, header, names):
    assert read(f"{header}\npen,1,2\nink,4,5\n") == ["text pen ink", "bigint 1 4", "bigint 2 5"]
    assert read.names == names.split()


def test_merged_cells_above_equal_headings_tell_them_apart(read):
    assert read(",2023,,2024,\nRegion,Q1,Q2,Q1,Q2\nNorth,1,2,3,4\n")[-1] == "bigint 4"
    assert read.names == ["region", "2023_q1", "2023_q2", "2024_q1", "2024_q2"]


def test_the_header_of_a_second_file_is_no_row(read):
    assert read("name,n\nx,1\nname,n\ny,2\n") == ["text x y", "bigint 1 2"]


@pytest.mark.parametrize(
    "content",
    [
        "name,age\nAnn,unknown\nBo,31\nCy,40",
        "name,price\npen,#DIV/0!\nink,1\npad,2",
        "key,value\nhost,localhost\nport,5432\ntries,3",
        "name,size\nShirt,M\nPants,32\nShoes,42",
        "name,born,\nAnn,1990,1991\nBo,1985,1986",
        "unit,factor\nm,1\nkm,1000",
        "name,n\na,50\nb,100\nc,150\nd,300",
        "film,year\nAlien,1979\nUp,2009\nTotal Recall,1990",
        "name,age\nAnn,3\nBo,4\nMax,7\nZoe,",
        "grade,n\nGood,10\nPoor,3\nAverage,20",
    ],
)
def test_an_odd_first_or_last_row_of_values_is_imported_without_a_question(read, content):
    assert len(read(content)[1].split()) == len(content.splitlines())


def test_numbers_with_commas_and_no_header_may_be_one_column_or_two(read):
    assert read("12,50\n7,90\n", 0, 0) == ["numeric 12.50 7.90"]
    assert read("12,50\n7,90\n", 1, 0) == ["bigint 12 7", "bigint 50 90"]


def test_text_below_a_markdown_code_block_is_not_a_row(read):
    with pytest.raises(UsageError, match="line 5"):
        read("```\na,b\nx,1\n```\nThat is all, thanks\n")
