"""Decide what another encoding or locale on the target changes, and how to keep the source's. Pure."""

from __future__ import annotations

from dataclasses import replace

from matriarch.backup.postgresql.logical.properties import create_sql
from matriarch.online_import.model import Finding, TargetKind
from matriarch.repository.manifest_body import Properties

_CODE_POINT_ORDER = ("C", "C.UTF-8")


def locale_findings(source: Properties, target: Properties, database: str, kind: TargetKind | None) -> list[Finding]:
    """`database` is the target's name, and `kind` is the resource that declares it, if there is one."""
    if fields := _resource_fields(source, kind):
        fix = f"To keep it, use a new {kind} with {fields}."
    else:
        fix = f"To keep it, create the target with: {create_sql(replace(source, owner=target.owner), database)}"
    if source.encoding != target.encoding:
        message = f"The encoding would change from {source.encoding} to {target.encoding}."
        return [Finding("obstacle", "Encoding", message, fix)]
    old = _describe(source)
    new = _describe(target)
    if old == new:
        return []
    change = f"The default collation changes from {old} to {new}"
    if _sorts_by_code_point(source) and _sorts_by_code_point(target):
        message = f"{change}. Text sorts as before; only case conversion and character classes can change."
        return [Finding("warning", "DefaultCollation", message, fix)]
    return [Finding("consent", "DefaultCollation", f"{change}, so text may sort differently.", fix)]


def _canonical(locale: str) -> str:
    return "C" if locale == "POSIX" else locale.replace("utf8", "UTF-8")


def _describe(properties: Properties) -> str:
    parts = (properties.locale, properties.icu_rules, properties.collate, properties.ctype)
    return "/".join(dict.fromkeys(_canonical(part) for part in parts if part))


def _sorts_by_code_point(properties: Properties) -> bool:
    if properties.provider == "c":
        return _canonical(properties.collate) in _CODE_POINT_ORDER
    return properties.provider == "b"


def _resource_fields(source: Properties, kind: TargetKind | None) -> str | None:
    """Return the fields that give a new resource the source's locale, or None if that takes SQL."""
    if kind is None or source.icu_rules or source.provider == "b" or source.collate != source.ctype:
        return None
    fields = {"locale": _canonical(source.collate)}
    if source.provider == "i":
        fields = {"locale": source.locale or "und", "localeProvider": "icu"}
    if source.encoding != "UTF8":
        # Only a cluster has an encoding, and the image's libc locales are all for UTF-8.
        if kind == "Database" or fields != {"locale": "C"}:
            return None
        fields = {"encoding": source.encoding}
    parent = "spec.bootstrap" if kind == "DatabaseCluster" else "spec"
    return " and ".join(f"{parent}.{name}: {value}" for name, value in fields.items())
