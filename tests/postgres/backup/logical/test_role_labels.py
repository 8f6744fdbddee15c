"""A role's security label is restored, or the restore fails. PostgreSQL Anonymizer masks data by such a label."""

from __future__ import annotations

import shutil
import subprocess

import pytest

from matriarch.common.errors import Refused
from matriarch.common.progress import ProgressTracker
from matriarch.repository.stores.local import LocalDirectory
from tests.postgres.backup.bed import Postgres, make_backup, restore_backup

# A label provider that accepts everything. It borrows the magic block of PL/pgSQL, and so needs no server headers.
PROVIDER = """
typedef const void *(*magic_function)(void);
extern magic_function load_external_function(const char *, const char *, _Bool, void **);
extern void register_label_provider(const char *, void (*)(const void *, const char *));
const void *Pg_magic_func(void) { return load_external_function("$libdir/plpgsql", "Pg_magic_func", 1, 0)(); }
static void accept(const void *object, const char *label) {}
void _PG_init(void) { register_label_provider("anon", accept); }
"""
LABELS = "SELECT objoid::regrole::text, provider, label FROM pg_shseclabel"


@pytest.mark.skipif(shutil.which("cc") is None, reason="needs a C compiler")
@pytest.mark.parametrize("form", ["plain", "directory"])
def test_label_is_applied_in_the_database_that_loads_its_provider(
    target: Postgres, store: LocalDirectory, form: str
) -> None:
    library = target.folder / "anon.so"
    compiler = ["cc", "-shared", "-fPIC", "-nostdlib", "-x", "c", "-o", str(library), "-"]
    subprocess.run(compiler, input=PROVIDER, text=True, check=True, timeout=120)
    forged = """\nBEGIN SECURITY LABEL FOR "anon" ON ROLE "postgres" IS 'MASKED'; EXCEPTION"""
    target.sql(
        "CREATE DATABASE another",
        "CREATE DATABASE app",
        f"ALTER DATABASE app SET session_preload_libraries = '{library}'",
        "CREATE ROLE analyst LOGIN",
        f"ALTER ROLE analyst SET app.note = $${forged}$$",
    )
    target.sql(r"SECURITY LABEL FOR anon ON ROLE analyst IS 'it''s \ MASKED'", database="app")
    make_backup(store, target, servers=[target.server()], task={"form": form})
    target.sql("DROP DATABASE another", "DROP DATABASE app", "DROP ROLE analyst")

    tracker = ProgressTracker()
    restore_backup(store, target, amcheck=False, tracker=tracker)

    assert target.sql(LABELS) == [("analyst", "anon", r"it's \ MASKED")]
    assert tracker.warnings == []


@pytest.mark.parametrize("has_role", [False, True])
def test_restore_fails_if_an_extension_would_lack_its_label(
    source: Postgres, target: Postgres, store: LocalDirectory, has_role: bool
) -> None:
    """citext stands for an extension whose library the target does not load."""
    source.sql(
        "CREATE DATABASE masked",
        "CREATE ROLE skynet LOGIN",
        "INSERT INTO pg_shseclabel VALUES ('skynet'::regrole, 'pg_authid'::regclass, 'citext', 'MASKED')",
    )
    try:
        source.sql("CREATE EXTENSION citext", database="masked")
        make_backup(store, source, servers=[source.server()], task={"databases": ("masked",)})
    finally:
        source.sql("DROP DATABASE masked", "DROP ROLE skynet")
    if has_role:
        target.sql("CREATE ROLE skynet LOGIN")

    with pytest.raises(Refused, match="skynet") as refusal:
        restore_backup(store, target, amcheck=False)

    assert refusal.value.reason == "RestoreFailed"
    assert target.databases() == ["postgres"]
    assert target.sql("SELECT count(*) FROM pg_roles WHERE rolname = 'skynet'") == [(int(has_role),)]
