"""A restore uses the settings of the login through which the application acts as the owner."""

import pytest

from tests.sql.command import matriarch

SALES = """
    CREATE TABLE sale (sold_at timestamptz, day date CHECK (day = sold_at::date));
    INSERT INTO sale VALUES ('2026-03-01 01:00', '2026-03-01'), ('2026-03-01 23:00', '2026-03-01');
    CREATE MATERIALIZED VIEW daily AS SELECT DISTINCT sold_at::date FROM sale;
"""


@pytest.mark.parametrize(("setup", "login"), [("ALTER ROLE web SET role = app", "web"), ("", "app")])
def test_a_member_counts_only_if_it_acts_as_the_owner(source, target, tmp_path, setup, login):
    source.create_database()
    source.sql(f"CREATE ROLE web LOGIN IN ROLE app; ALTER ROLE web SET timezone = 'Asia/Tokyo'; {setup}", "postgres")
    source.sql(SALES, login)
    matriarch("backup", "--url", source.url("postgres"), "--store", tmp_path)
    matriarch("restore", "--store", tmp_path, "--to", target.url("postgres", "postgres"))
    assert target.sql("TABLE daily") == ["2026-03-01"]
