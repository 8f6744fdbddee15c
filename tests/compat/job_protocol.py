"""Print the Job kinds, and the JSON fields of their tasks and results, of the checkout on PYTHONPATH."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import MISSING, Field, fields, is_dataclass
from typing import Any, get_args, get_type_hints

from matriarch.common.jsonclass import LEFT_OUT
from matriarch.jobs.kinds import KINDS
from matriarch.jobs.result import Result
from matriarch.jobs.spec import JobSpec


def walk(annotation: Any, path: str) -> Iterator[tuple[str, Field[Any]]]:
    """Yield every field of the dataclasses in a type annotation, with its path."""
    for argument in get_args(annotation):
        yield from walk(argument, path)
    if is_dataclass(annotation):
        hints = get_type_hints(annotation)
        for field in fields(annotation):
            yield f"{path}.{field.name}", field
            yield from walk(hints[field.name], f"{path}.{field.name}")


def main() -> None:
    task = dict(walk(JobSpec, "JobSpec"))
    result = dict(walk(Result, "Result"))
    always_sent = [path for path, field in task.items() if not LEFT_OUT.items() <= field.metadata.items()]
    required = [path for path, field in result.items() if field.default is field.default_factory is MISSING]
    kinds = [f"{kind.task}{' (SQLite)' * kind.sqlite}: {kind.entry_point} as {kind.label}" for kind in KINDS]
    paths = ["JobSpec", *task, "Result", *result]
    print(json.dumps({"kinds": kinds, "fields": paths, "mandatory": always_sent + required}))


if __name__ == "__main__":
    main()
