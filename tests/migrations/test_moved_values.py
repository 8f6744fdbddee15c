"""A rehearsal accepts values that moved to other tables or into JSON, but none that only match by chance."""

import pytest

from tests.migrations.allowances import assert_needs, rehearse_on_clone

START = """
    CREATE TABLE item (id integer PRIMARY KEY, buyer text, sold boolean, shown boolean, extra text);
    INSERT INTO item VALUES (1, 'ann', true, true, NULL), (2, 'bo', false, true, NULL), (3, 'c"y', false, true, NULL),
                            (4, NULL, false, true, NULL);
    CREATE TABLE entry (id integer PRIMARY KEY, item integer REFERENCES item, list text, open boolean);
    INSERT INTO entry VALUES (11, 2, 'a', false), (12, 3, 'a', false), (13, 1, 'a', true), (14, 1, 'b', true);
    CREATE TABLE vote (id integer PRIMARY KEY, entry integer REFERENCES entry);
    INSERT INTO vote VALUES (1, 13), (2, 11), (3, 12);
    CREATE TABLE config (name text, value text); INSERT INTO config VALUES ('a', '1'), ('b', 'x');
    CREATE TABLE kv (k text PRIMARY KEY, v text); INSERT INTO kv VALUES ('z', '{');
    CREATE TABLE banned AS SELECT id, buyer FROM item WHERE id < 3;
"""
CHILD = "ALTER TABLE entry ADD who text; UPDATE entry SET who = (SELECT {} FROM item WHERE item.id = entry.item);"
GRANDCHILD = """CREATE TABLE claim (entry integer REFERENCES entry, who text, paid boolean);
    INSERT INTO claim SELECT e.id, buyer, {} FROM item i JOIN entry e ON {};
    ALTER TABLE item DROP buyer; ALTER TABLE item DROP sold"""
OTHER_KEY = """CREATE TABLE n (id integer PRIMARY KEY, item integer, list text);
    INSERT INTO n SELECT v.id, e.item, {} FROM vote v JOIN entry e ON e.id = v.entry;
    DROP TABLE vote; ALTER TABLE n RENAME TO vote"""
FIELD = "UPDATE item SET extra = json_object('n', id * 7, 'by', {}); ALTER TABLE item DROP buyer"
MERGE = "INSERT INTO kv SELECT {} FROM config WHERE {}; DROP TABLE config"
CASES = {
    "child": (CHILD.format("buyer") + "ALTER TABLE item DROP buyer", ""),
    "child, cut off": (CHILD.format("substr(buyer, 1, 2)") + "ALTER TABLE item DROP buyer", "2:item.buyer"),
    "an older flag is equal": (CHILD.format("sold || '!'") + "ALTER TABLE item DROP sold", "2:item.sold"),
    "grandchild": (GRANDCHILD.format("sold", "e.item = i.id"), ""),
    "grandchild, all flags set": (GRANDCHILD.format("sold OR true", "e.item = i.id"), "2:item.sold"),
    "grandchild, some rows": (GRANDCHILD.format("sold", "e.item = i.id AND i.id > 1"), "2:item.buyer 2:item.sold"),
    "grandchild, wrong rows": (GRANDCHILD.format("sold", "e.id - 10 = i.id"), "2:item.buyer 2:item.sold"),
    "cross join": (
        "CREATE TABLE n AS SELECT a.id, b.buyer FROM item a, item b; ALTER TABLE item DROP buyer",
        "2:item.buyer",
    ),
    "a serial number equals the flagged key": (
        """CREATE TABLE total (id integer PRIMARY KEY, note text);
        INSERT INTO total SELECT 1, count(*) || ' sold' FROM item WHERE sold; ALTER TABLE item DROP sold""",
        "2:item.sold",
    ),
    "a default equals the constant": (
        """CREATE TABLE n (id integer REFERENCES item, shown boolean DEFAULT true);
        INSERT INTO n (id) SELECT id FROM item; UPDATE n SET shown = shown; ALTER TABLE item DROP shown""",
        "2:item.shown",
    ),
    "other key": (OTHER_KEY.format("list"), ""),
    "other key, incomplete": (OTHER_KEY.format("NULL"), "2:vote.entry"),
    "field": (FIELD.format("buyer"), ""),
    "field, one missing": (FIELD.format("nullif(buyer, 'bo')"), "2:item.buyer"),
    "rows": (MERGE.format("name, value", "true"), ""),
    "rows, values exchanged": (MERGE.format("name, CASE name WHEN 'a' THEN 'x' ELSE '1' END", "true"), "2:config"),
    "rows that existed": ("UPDATE item SET extra = (SELECT min(buyer) FROM banned); DROP TABLE banned", "2:banned"),
    "object": (MERGE.format("'all', json_group_object(name, value)", "true"), ""),
    "object, some rows": (MERGE.format("'all', json_group_object(name, value)", "name = 'a'"), "2:config"),
    "array": (MERGE.format("'all', json_group_array(json_object('n', name, 'v', value))", "true"), ""),
    "array, one column": (MERGE.format("'all', json_group_array(name)", "true"), "2:config"),
}
POSTGRESQL = {"json_object(": "json_build_object(", "group_object": "object_agg", "group_array": "agg"}


@pytest.mark.parametrize("case", CASES)
def test_only_a_complete_move_needs_no_allowance(project, case):
    sql, expected = CASES[case]
    for name, equivalent in POSTGRESQL.items() if project.engine == "postgresql" else ():
        sql = sql.replace(name, equivalent)
    project.prepare(START, sql)
    assert_needs(project, expected, rehearse_on_clone(project))


@pytest.mark.parametrize(
    ("case", "sql", "expected"),
    [("child", "ALTER TABLE entry DROP who", "3:entry.who"), ("object", "DELETE FROM kv WHERE k = 'all'", "3:kv")],
)
def test_moved_values_stay_guarded(sqlite, case, sql, expected):
    sqlite.prepare(START, CASES[case][0], sql)
    assert_needs(sqlite, expected, rehearse_on_clone(sqlite))
