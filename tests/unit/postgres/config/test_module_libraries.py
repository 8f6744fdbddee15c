"""Parameters of unloaded modules, and the libraries of a custom image."""

import pytest

from matriarch.postgres.config.preload import custom_libraries, unloaded_module_advice


@pytest.mark.parametrize(
    ("parameters", "for_extensions", "libraries"),
    [
        (
            {"pgaudit.log": "ddl", "pgaudit.role": "a", "Auto_Explain.log_analyze": "on"},
            (),
            ["auto_explain", "pgaudit"],
        ),
        ({"cron.timezone": "UTC"}, (), ["pg_cron"]),
        ({"cron.timezone": "UTC"}, ("pg_cron",), []),
        ({"auto_explain.log_analyze": "on", "session_preload_libraries": "auto_explain"}, (), []),
        ({"vchordrq.probes": "1", "shared_preload_libraries": '"$libdir/vchord.so"'}, (), []),
        ({"pg_stat_statements.max": "1000", "hnsw.ef_search": "80", "shop.tenant": "1"}, (), []),
    ],
)
def test_only_modules_that_need_preloading_are_reported(parameters, for_extensions, libraries):
    assert [sentence.split()[0] for sentence in unloaded_module_advice(parameters, for_extensions)] == libraries


@pytest.mark.parametrize(
    ("listed", "expected"),
    [("", ()), ("citus,pg_cron.so,passwordcheck", ()), ("pgaudit, vchord.so", ("pg_stat_statements", "vchord.so"))],
)
def test_temporary_servers_get_only_unknown_libraries(listed, expected):
    assert custom_libraries({"shared_preload_libraries": listed}) == expected
