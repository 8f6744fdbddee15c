"""Print the Job kinds, and the JSON fields of their tasks and results, of the checkout on PYTHONPATH."""

from __future__ import annotations

import json
from collections.abc import Iterator

import msgspec
from msgspec.inspect import Field, type_info

from matriarch.jobs.kinds import KINDS
from matriarch.jobs.result import Result
from matriarch.jobs.spec import JobSpec

ONE_MODULE = "matriarch.backup.job"  # 0.7.0 named one for each kind


def walk(kind: msgspec.inspect.Type, path: str) -> Iterator[tuple[str, Field]]:
    """Yield every field of the records in a type, with its path."""
    for inner in getattr(kind, "types", ()):
        yield from walk(inner, path)
    if inner := getattr(kind, "item_type", None):
        yield from walk(inner, path)
    for field in getattr(kind, "fields", ()):
        yield f"{path}.{field.name}", field
        yield from walk(field.type, f"{path}.{field.name}")


def describe_default(field: Field) -> str:
    if field.required:
        return "required"
    return repr(field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory())


def main() -> None:
    task = dict(walk(type_info(JobSpec), "JobSpec"))
    result = dict(walk(type_info(Result), "Result"))
    defaults = {path: describe_default(field) for path, field in (task | result).items()}
    kinds = [
        f"{kind.task}{' (SQLite)' * kind.sqlite}: {getattr(kind, 'entry_point', ONE_MODULE)} as {kind.label}"
        for kind in KINDS
    ]
    paths = ["JobSpec", *task, "Result", *result]
    print(json.dumps({"kinds": kinds, "fields": paths, "defaults": defaults}))


if __name__ == "__main__":
    main()
