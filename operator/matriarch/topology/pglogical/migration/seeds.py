"""Find the sequences that only migrations have used, so that seed rows get the numbers of an ordinary database."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypeAlias

from matriarch.migrations.steps import StatementGroup
from matriarch.sql.sessions import Connection

Seed: TypeAlias = tuple[str, int, int]  # a sequence, its own increment, and its next value

_DRAWS_NOTHING = r"(CREATE (UNIQUE )?INDEX|CREATE TABLE|CREATE TYPE|ALTER|DROP|COMMENT|GRANT|REVOKE|DELETE|UPDATE)\b"
# Resuming a sequence locks it, so the step must name it or its table. Any other yields the first writer's values.
_NAMED = """
SELECT id::text, step, next FROM matriarch.seed_sequences JOIN pg_sequence ON seqrelid = id
 WHERE EXISTS (SELECT FROM pg_class WHERE strpos(lower($1), lower(relname)) > 0 AND oid IN (
           SELECT seqrelid
           UNION SELECT refobjid FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = id
           UNION SELECT adrelid FROM pg_depend JOIN pg_attrdef d ON (d.tableoid, d.oid) = (classid, objid)
                  WHERE refclassid = 'pg_class'::regclass AND refobjid = id))
 ORDER BY 1
"""
_IS_UNUSED = "SELECT matriarch.is_unused(seqrelid, $2) FROM pg_sequence WHERE seqrelid = to_regclass($1)"


async def find_seeds(admins: Sequence[Connection], step: StatementGroup) -> list[Seed]:
    text = " ".join(statement.text for statement in step.statements if not statement.match(_DRAWS_NOTHING))
    seeds = []
    if text:
        for name, increment, value in await admins[0].fetch(_NAMED, text):
            unused = [await admin.fetchval(_IS_UNUSED, name, value) for admin in admins]
            if all(unused):
                seeds.append((name, increment, int(value)))
    return seeds
