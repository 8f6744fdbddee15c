"""Plan CREATE and ALTER EXTENSION so that the script, which runs as a superuser, finds no other role's code.

A script's search path has the extension's schema and those of the extensions that it requires. Whoever can create a
function or operator there can have the script call it. Each such schema is therefore replaced, for one transaction, by
a new one that holds only these extensions. No other session can see that schema or add to it. It has the name of the
original, because scripts write that name into their functions.
"""

from __future__ import annotations

from collections.abc import Iterator

from matriarch.decide.database.desired import Extension
from matriarch.decide.database.facts import DatabaseFacts
from matriarch.postgres.sql import literal, quote

_STAGING = "matriarch_staging"


class ScriptPlanner:
    """Plans the scripts of one pass, in order, and tracks the schemas and extensions that earlier ones create."""

    def __init__(self, facts: DatabaseFacts, owner: str, declared_schemas: set[str], transferred: set[str]) -> None:
        """`transferred` are the schemas that get another owner earlier in this pass."""
        self._available = facts.extensions
        self._owner = owner
        self._existing = {*facts.schemas, *declared_schemas}
        self._private = {"pg_catalog", *(facts.private_schemas - transferred)}
        self._schema_of = {name: e.installed_schema for name, e in facts.extensions.items() if e.installed_schema}

    def create(self, extension: Extension, schema: str) -> list[str]:
        name = extension.name
        available = self._available[extension.name]
        version = f" VERSION {literal(extension.version)}" if extension.version else ""
        create = f"CREATE EXTENSION {quote(name)}{version} SCHEMA"
        required = self._required(name)
        self._schema_of[name] = schema
        setup = []
        if schema not in self._existing:  # This fails if another role has created the schema in the meantime.
            authorization = "" if available.schema else f" AUTHORIZATION {quote(self._owner)}"
            setup = [f"CREATE SCHEMA {quote(schema)}{authorization}"]
            self._existing.add(schema)
            if available.schema:
                self._private.add(schema)
        if available.relocatable:
            script = self._isolate(name, f"{create} {_STAGING}", required, required)
            return [*setup, f"CREATE SCHEMA {_STAGING}", *script, self._move(name, schema), f"DROP SCHEMA {_STAGING}"]
        return setup + self._isolate(
            name, f"{create} {quote(schema)}", required, required if setup else [*required, name]
        )

    def update(self, name: str, version: str) -> list[str]:
        involved = [*self._required(name), name]
        return self._isolate(name, f"ALTER EXTENSION {quote(name)} UPDATE TO {literal(version)}", involved, involved)

    def _required(self, name: str) -> list[str]:
        def visit(dependent: str) -> Iterator[str]:
            for required in self._available[dependent].requires:
                if required in self._schema_of:  # Otherwise PostgreSQL reports that it is missing.
                    yield from (*visit(required), required)

        return list(dict.fromkeys(visit(name)))

    def _isolate(self, name: str, script: str, before: list[str], after: list[str]) -> list[str]:
        """Wrap `script`. `before` and `after` are the extensions in its search path when it starts and ends."""
        if self._available[name].trusted and not self._available[name].relocatable:
            return [script]  # TimescaleDB cannot be moved. Like any trusted script, it is written for such schemas.
        statements = [script]
        for number, schema in enumerate(sorted({self._schema_of[extension] for extension in after} - self._private)):
            original = f"{_STAGING}_{number}"
            statements = [
                f"ALTER SCHEMA {quote(schema)} RENAME TO {original}",
                f"CREATE SCHEMA {quote(schema)}",
                *(self._move(extension, schema) for extension in before if self._schema_of[extension] == schema),
                *statements,
                *(self._move(extension, original) for extension in after if self._schema_of[extension] == schema),
                f"DROP SCHEMA {quote(schema)}",
                f"ALTER SCHEMA {original} RENAME TO {quote(schema)}",
            ]
        return statements

    def _move(self, name: str, schema: str) -> str:
        move = f"ALTER EXTENSION {quote(name)} SET SCHEMA {quote(schema)}"
        if self._available[name].relocatable:
            return move
        # The flag protects the schema's name in the extension's code, and that name is the same after the transaction.
        flag = "UPDATE pg_extension SET extrelocatable ="
        row = f"WHERE extname = {literal(name)}"
        return "DO " + literal(f"BEGIN {flag} true {row}; {move}; {flag} false {row}; END")
