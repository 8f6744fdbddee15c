"""Ask squawk, a linter for PostgreSQL migrations, which statements lock a table for a long time."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Sequence
from pathlib import Path

_TIMEOUT = 60.0  # seconds

BLOCKING_INDEX = "require-concurrent-index-creation"
LOCKING_RULES = {
    BLOCKING_INDEX: "Blocks writes while the index is built. Use CREATE INDEX CONCURRENTLY, on each partition if the "
    "table has some.",
    "require-concurrent-index-deletion": "Blocks reads and writes until it commits. Use DROP INDEX CONCURRENTLY.",
    "require-concurrent-reindex": "Blocks reads and writes while the index is built. Use REINDEX CONCURRENTLY.",
    "changing-column-type": "Blocks reads and writes, and may rewrite the table.",
    "adding-field-with-default": "Blocks reads and writes while it rewrites the table, if the default is volatile.",
    "adding-not-nullable-field": "Blocks reads and writes while it scans the table for NULL values.",
    "adding-serial-primary-key-field": "Blocks reads and writes while the primary key is built.",
    "disallowed-unique-constraint": "Blocks reads and writes while the index is built. Build it concurrently first.",
    "adding-foreign-key-constraint": "Blocks writes to both tables during the check. Add it NOT VALID, then validate.",
    "constraint-missing-not-valid": "Blocks writes while it checks all rows. Add it NOT VALID, then validate.",
}
"""The rules of interest. If several match one statement, the first is reported."""


def find_locking(statements: Sequence[str]) -> dict[int, str] | None:
    """Map the index of each table-locking statement to its rule. Return None if squawk cannot run.

    Each statement must be on one line.
    """
    if not statements:
        return {}
    # pip installs the program beside the interpreter, which is not on PATH unless the environment is activated.
    folders = (sysconfig.get_path("scripts"), str(Path(sys.executable).parent), None)
    program = next(filter(None, (shutil.which("squawk", path=folder) for folder in folders)), "squawk")
    script = "".join(f"{statement};\n" for statement in statements).encode()
    try:
        # The empty directory and environment keep the project's .squawk.toml and CI annotations out.
        with tempfile.TemporaryDirectory() as folder:
            command = [program, "--reporter", "json"]
            process = subprocess.run(
                command, input=script, capture_output=True, cwd=folder, env={}, timeout=_TIMEOUT, check=False
            )
        violations = {(item["line"], item["rule_name"]) for item in json.loads(process.stdout)}
    except (OSError, subprocess.TimeoutExpired, ValueError):
        return None
    if any(rule == "syntax-error" for _, rule in violations) and len(statements) > 1:
        # A syntax error hides all other results, so the halves are checked separately.
        middle = len(statements) // 2
        second = find_locking(statements[middle:]) or {}
        return (find_locking(statements[:middle]) or {}) | {middle + index: rule for index, rule in second.items()}
    rules_by_line: dict[int, str] = {}
    for rule in LOCKING_RULES:
        for line, violated_rule in violations:
            if violated_rule == rule:
                rules_by_line.setdefault(line, rule)
    return rules_by_line
