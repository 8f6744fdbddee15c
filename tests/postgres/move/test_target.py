"""What the move does with the target's schema and with rows that are already there."""

import pytest

from tests.postgres.move.databases import summarize_findings

SHOUT = """CREATE FUNCTION shout() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN NEW.name = upper(NEW.name); RETURN NEW; END'"""


@pytest.fixture
def roles(databases):
    databases.sqlite(
        "CREATE TABLE role (id INTEGER PRIMARY KEY, name TEXT); INSERT INTO role VALUES (1, 'a'), (2, 'b')"
    )
    databases.postgres("CREATE TABLE role (id serial PRIMARY KEY, name text)")
    return databases


@pytest.mark.core
def test_cycles_and_self_references_move_and_the_schema_is_unchanged(databases):
    databases.sqlite("""
        CREATE TABLE team (id INTEGER PRIMARY KEY, lead TEXT); INSERT INTO team VALUES (1, 'b');
        CREATE TABLE person (id INTEGER PRIMARY KEY, name TEXT UNIQUE, team INTEGER, boss INTEGER);
        INSERT INTO person VALUES (1, 'a', 1, 2), (2, 'b', 1, 1);
    """)
    databases.postgres(
        "CREATE TABLE team (id integer PRIMARY KEY, lead text NOT NULL)",
        """CREATE TABLE person (id integer PRIMARY KEY, name text NOT NULL, team integer NOT NULL REFERENCES team,
            boss integer NOT NULL REFERENCES person ON DELETE CASCADE DEFERRABLE)""",
        "CREATE UNIQUE INDEX names ON person (name) WITH (fillfactor = 70)",
        "CREATE INDEX lower_names ON person (lower(name)) WHERE boss > 0",
        "CREATE INDEX teams ON person (team)",
        "COMMENT ON INDEX teams IS 'kept'",
        'ALTER TABLE team ADD CONSTRAINT "it\'s" FOREIGN KEY (lead) REFERENCES person (name)',
        """COMMENT ON CONSTRAINT "it's" ON team IS 'it''s kept'""",
        "CREATE TABLE badge (person integer REFERENCES person)",
    )
    schema = databases.server.dump("app").partition("-- Data for Name")[0], indexes_and_keys(databases)

    assert databases.move()["outcome"] == "Moved"

    assert databases.postgres("TABLE person ORDER BY id") == [(1, "a", 1, 2), (2, "b", 1, 1)]
    assert (databases.server.dump("app").partition("-- Data for Name")[0], indexes_and_keys(databases)) == schema


def indexes_and_keys(databases):
    return databases.server.dump("app").rpartition("\\.\n")[2]


def test_tables_and_columns_without_a_target_need_skip(roles):
    roles.sqlite("CREATE TABLE cache (k); ALTER TABLE role ADD legacy")
    roles.postgres("ALTER TABLE role ADD rank integer NOT NULL")

    assert summarize_findings(roles.move(exit_code=1)["problems"]) == {
        ("NoTarget", "cache", None),
        ("NoTarget", "role", "legacy"),
        ("NoSource", "role", "rank"),
    }

    roles.postgres("ALTER TABLE role ALTER rank SET DEFAULT 7")
    roles.run("--skip", "cahce", exit_code=2)
    assert summarize_findings(roles.move("--skip", "cache", "--skip", "role.legacy")["notices"]) == {
        ("LeftOut", "cache", None),
        ("LeftOut", "role", "legacy"),
        ("NotInSource", "role", "rank"),
    }
    assert roles.postgres("TABLE role") == [(1, "a", 7), (2, "b", 7)]


def test_the_tables_of_litestream_and_of_the_sql_runner_are_left_out(roles):
    roles.sqlite("CREATE TABLE _litestream_seq (id); CREATE TABLE _matriarch_migrations (id)")

    assert summarize_findings(roles.move()["notices"]) == {
        ("LeftOut", "_litestream_seq", None),
        ("LeftOut", "_matriarch_migrations", None),
    }


def test_check_writes_nothing(roles):
    assert roles.move("--dry-run")["outcome"] == "CheckPassed"
    assert roles.postgres("SELECT count(*), nextval('role_id_seq') FROM role") == [(0, 1)]


def test_a_finished_move_is_compared_and_not_repeated(roles):
    first = roles.move("--no-verify")
    assert (first["outcome"], first["verified"], "verify" in first["seconds"]) == ("Moved", False, False)
    versions = roles.postgres("SELECT xmin::text, nextval('role_id_seq') * 0 FROM role")

    second = roles.move("--no-verify")

    assert (second["outcome"], second["verified"]) == ("AlreadyMoved", True)
    assert roles.postgres("SELECT xmin::text, 0 FROM role") == versions
    assert roles.postgres("SELECT nextval('role_id_seq')") == [(5,)]


def test_different_rows_in_the_target_are_deleted_only_with_replace(roles):
    roles.postgres("INSERT INTO role VALUES (1, 'b'), (2, 'a')")

    assert summarize_findings(roles.move(exit_code=1)["problems"]) == {("TargetNotEmpty", "role", None)}
    assert roles.postgres("TABLE role") == [(1, "b"), (2, "a")]

    assert summarize_findings(roles.move("--replace", "role")["notices"]) == {("Replaced", "role", None)}
    assert roles.postgres("TABLE role") == [(1, "a"), (2, "b")]


def test_replace_never_deletes_or_orphans_rows_of_another_table(roles):
    roles.postgres(
        "INSERT INTO role VALUES (3, 'c')",
        "CREATE TABLE member (role integer REFERENCES role ON DELETE CASCADE)",
        "INSERT INTO member VALUES (3)",
    )

    assert "[MoveRejected]" in roles.run("--replace", "*", exit_code=1)[1]
    assert roles.postgres("SELECT * FROM role, member") == [(3, "c", 3)]


def test_triggers_need_a_flag_and_work_again_afterwards(roles):
    roles.postgres(
        SHOUT,
        "CREATE TRIGGER shout BEFORE INSERT ON role FOR EACH ROW EXECUTE FUNCTION shout()",
    )
    assert summarize_findings(roles.move(exit_code=1)["problems"]) == {("Trigger", "role", None)}

    roles.move("--disable-triggers")

    assert roles.postgres("INSERT INTO role (name) VALUES ('c')", "TABLE role") == [(1, "a"), (2, "b"), (3, "C")]


def test_verification_rolls_back_rows_that_postgresql_altered(roles):
    # The check does not see triggers on partitions.
    roles.postgres(
        "DROP TABLE role",
        "CREATE TABLE role (id integer, name text) PARTITION BY RANGE (id)",
        "CREATE TABLE rest PARTITION OF role DEFAULT",
        SHOUT,
        "CREATE TRIGGER shout BEFORE INSERT ON rest FOR EACH ROW EXECUTE FUNCTION shout()",
    )

    assert "[VerificationFailed]" in roles.run(exit_code=1)[1]
    assert "[VerificationFailed]" in roles.run("--no-verify", exit_code=1)[1]
    assert roles.postgres("TABLE role") == []

    assert roles.move("--disable-triggers")["verified"]
    assert roles.postgres("INSERT INTO role VALUES (3, 'c')", "TABLE role") == [(1, "a"), (2, "b"), (3, "C")]


def test_a_row_that_violates_a_check_constraint_is_named_without_its_values(roles):
    roles.sqlite("INSERT INTO role VALUES (41, 'hunter2'), (42, 'c')")
    roles.postgres("ALTER TABLE role ADD CONSTRAINT short CHECK (length(name) = 1)")

    errors = roles.run(exit_code=1)[1]

    assert "id=41" in errors
    assert "hunter2" not in errors
    assert roles.postgres("TABLE role") == []


def test_a_table_of_another_owner_is_reported(roles):
    roles.server.sql("ALTER TABLE role OWNER TO postgres", database="app")
    assert summarize_findings(roles.move(exit_code=1)["problems"]) == {("NotOwner", "role", None)}


def test_the_schema_of_the_url_is_used_and_names_stay_names(databases):
    databases.sqlite("""CREATE TABLE "a""; --" ("B c%s" TEXT); INSERT INTO "a""; --" VALUES ('x');
        CREATE TABLE Mixed (Id INTEGER); INSERT INTO Mixed VALUES (1)""")
    databases.postgres(
        'CREATE SCHEMA "Shop"', 'CREATE TABLE "Shop"."a""; --" ("B c%s" text)', 'CREATE TABLE "Shop".Mixed (Id serial)'
    )
    assert "[SchemaMissing]" in databases.run(exit_code=1)[1]

    databases.move("--to", f"{databases.url}&schema=Shop&connection_limit=5")

    assert databases.postgres('SELECT * FROM "Shop"."a""; --", "Shop".mixed') == [("x", 1)]


def test_bad_arguments_are_refused(roles, tmp_path):
    (tmp_path / "text.db").write_text("This is not a database. " * 10)
    assert "[DatabaseNotFound]" in roles.run("--url", f"file:{tmp_path}/missing.db", exit_code=3)[1]
    roles.run("--url", f"file:{tmp_path}/text.db", exit_code=2)
    (tmp_path / "empty.db").touch()
    roles.run("--url", f"file:{tmp_path}/empty.db", exit_code=2)
    roles.run("--to", "file:./other.db", exit_code=2)
    roles.run("--report", roles.path, exit_code=2)
    roles.run("--report", tmp_path / "missing" / "report", exit_code=2)
    assert not (tmp_path / "missing.db").exists()
    assert roles.sqlite("SELECT count(*) FROM role") == [(2,)]


def test_names_can_be_mapped(databases):
    databases.sqlite("CREATE TABLE PostBox (ZipCode, Line2, a, b); INSERT INTO PostBox VALUES (1, 2, 3, 4)")
    databases.postgres("CREATE TABLE post_box (zip_code int, line_2 int, a int, b int)")
    assert "--names snake_case" in databases.run(exit_code=1)[0]

    databases.move("--names", "snake_case", "--rename", "PostBox.a=b", "--rename", "PostBox.b=a")

    assert databases.postgres("TABLE post_box") == [(1, 2, 4, 3)]


def test_the_advice_for_another_tools_history_is_to_skip_it(roles):
    roles.sqlite("CREATE TABLE schema_migrations (version); INSERT INTO schema_migrations VALUES (1)")
    roles.postgres("CREATE TABLE schema_migrations AS SELECT 2 AS version")
    (problem,) = roles.move(exit_code=1)["problems"]
    assert "--skip schema_migrations" in problem["message"]


def test_rows_of_virtual_tables_move_into_matching_tables(databases):
    databases.sqlite("""
        CREATE VIRTUAL TABLE note USING fts5(content); INSERT INTO note (rowid, content) VALUES (7, 'text');
        CREATE VIRTUAL TABLE area USING rtree(id, low, high); INSERT INTO area VALUES (1, 0.5, 2);
    """)
    databases.postgres("CREATE TABLE note (id int, content text)", "CREATE TABLE area (id int, low real, high real)")

    assert databases.move("--rename", "note.rowid=id")["verified"]

    assert databases.postgres("SELECT * FROM note, area") == [(7, "text", 1, 0.5, 2)]


def test_one_skip_covers_a_virtual_table_of_an_extension_and_its_storage(roles):
    roles.sqlite("""
        CREATE TABLE v_info (a); CREATE TABLE v_chunks (a); CREATE TABLE v_rowids (a);
        CREATE TABLE v_vector_chunks00 (a); CREATE TABLE v_labels (a); PRAGMA writable_schema = ON;
        INSERT INTO sqlite_schema VALUES ('table', 'v', 'v', 0, 'CREATE VIRTUAL TABLE v USING vec0(e float[2])');
    """)
    assert summarize_findings(roles.move(exit_code=1)["problems"]) == {
        ("Unreadable", "v", None),
        ("NoTarget", "v_labels", None),
    }
    assert roles.move("--skip", "v", "--skip", "v_labels")["verified"]


def test_forced_row_security_hides_no_row_and_stays_in_force(roles):
    roles.sqlite("CREATE TABLE member (role); INSERT INTO member VALUES (2)")
    roles.postgres(
        "CREATE TABLE member (role int REFERENCES role)",
        "INSERT INTO role VALUES (3, 'hidden')",
        "ALTER TABLE role ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY",
        "CREATE POLICY first ON role USING (id = 1)",
    )
    assert summarize_findings(roles.move(exit_code=1)["problems"]) == {("TargetNotEmpty", "role", None)}

    roles.move("--replace", "role", "--skip", "member")
    assert roles.move()["verified"]  # The foreign key refers to a hidden row of a table that is not written.

    assert roles.server.sql("TABLE role", database="app") == [(1, "a"), (2, "b")]
    assert roles.postgres("TABLE role") == [(1, "a")]


def test_the_printed_statements_advance_the_remaining_sequences(databases):
    databases.sqlite("""
        CREATE TABLE events (id, stream_ordering, refund, code); INSERT INTO events VALUES (3, 9, -5, 'E-4');
        CREATE TABLE account (id, cents); INSERT INTO account VALUES (70, 5000);
        CREATE TABLE _prisma_marker (id); CREATE TABLE _prisma_ledger (id);
    """)
    databases.postgres(
        *(
            f"CREATE SEQUENCE {name}"
            for name in ("events_stream_seq", "hibernate_sequence", "codes", "down INCREMENT -1")
        ),
        """CREATE TABLE events (id serial PRIMARY KEY, stream_ordering bigint, refund int DEFAULT nextval('down'),
            code text DEFAULT 'E-' || nextval('codes'))""",
        "CREATE TABLE account (id int PRIMARY KEY, cents int)",
    )
    notices = {n["table"]: n["message"] for n in databases.move()["notices"] if n["reason"] == "SequenceNotAdvanced"}
    databases.postgres(*(message.partition("run: ")[2].replace(", N)", ", 4)") for message in notices.values()))
    following = {name: databases.postgres(f"SELECT nextval('{name}')")[0][0] for name in notices}
    assert following == {"events_stream_seq": 10, "hibernate_sequence": 71, "codes": 5, "down": -6}


def test_a_check_runs_in_the_zone_of_the_application_beside_any_usual_type(databases):
    databases.sqlite("""CREATE TABLE sale (at, day, details, length);
        INSERT INTO sale VALUES ('2024-01-01T23:30:00Z', '2024-01-02', '{}', '1 day')""")
    databases.postgres(
        "ALTER DATABASE app SET timezone = 'Asia/Tokyo'",
        "CREATE TABLE sale (at timestamptz, day date CHECK (day = at::date), details jsonb, length interval)",
    )
    assert databases.move()["outcome"] == "Moved"
