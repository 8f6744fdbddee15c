"""An import asks for consent only if text can sort differently, and names the fix that its user can apply."""

import pytest

from matriarch.online_import.checks.locale import locale_findings
from matriarch.repository.manifest_body import Properties


def database(collate, provider="c", locale=None, encoding="UTF8"):
    return Properties(
        owner="app",
        encoding=encoding,
        provider=provider,
        collate=collate,
        ctype=collate,
        locale=locale,
        icu_rules=None,
        connection_limit=-1,
        comment=None,
        grants=None,
        settings=(),
    )


DEFAULT = database("C.UTF-8", "b", "C.UTF-8")


@pytest.mark.parametrize(
    ("source", "target", "severities"),
    [
        (database("POSIX"), database("C"), []),
        (database("C.utf8"), DEFAULT, []),
        (database("C"), DEFAULT, ["warning"]),
        (database("en_US.UTF-8", "b", "C"), DEFAULT, ["warning"]),
        (database("C"), database("en_US.UTF-8"), ["consent"]),
        (database("C", "i", "de"), DEFAULT, ["consent"]),
        (database("C", encoding="LATIN1"), DEFAULT, ["obstacle"]),
    ],
)
def test_severity_follows_the_effect(source, target, severities):
    assert [finding.severity for finding in locale_findings(source, target, "app", None)] == severities


@pytest.mark.parametrize(
    ("source", "kind", "fix"),
    [
        (database("C"), None, "CREATE DATABASE"),
        (database("C"), "DatabaseCluster", "spec.bootstrap.locale: C."),
        (database("C", "i", "de"), "Database", "spec.locale: de and spec.localeProvider: icu"),
        (database("C", encoding="LATIN1"), "DatabaseCluster", "spec.bootstrap.encoding: LATIN1"),
        (database("C", encoding="LATIN1"), "Database", "CREATE DATABASE"),
    ],
)
def test_fix_names_the_fields_of_a_resource(source, kind, fix):
    (finding,) = locale_findings(source, DEFAULT, "app", kind)
    assert fix in finding.fix
