"""Keep private connections and new catalog writes out of the source."""

import re

from dev.host import PROJECT

PACKAGE = PROJECT / "operator/matriarch"


def files_with(pattern: str) -> set[str]:
    sources = (*PACKAGE.rglob("*.py"), *PACKAGE.rglob("*.sql"))
    return {str(file.relative_to(PACKAGE)) for file in sources if re.search(pattern, file.read_text())}


def test_only_the_sql_layer_and_the_failover_loop_connect():
    found = files_with(r"asyncpg(\.| import .*)(connect|create_pool)\b")
    assert found == {"sql/sessions.py", "agent/postgres/session.py"}


def test_every_catalog_write_is_listed():
    listed = re.findall(r"`(\S+/\S+)`", (PROJECT / "docs/decisions/catalog-writes.md").read_text())
    write = r"(UPDATE|INSERT INTO|DELETE FROM)\s+(ONLY )?pg_(?!temp|dist_)|(ALTER|CREATE) FUNCTION pg_catalog\."
    assert files_with(write) == set(listed)
