"""Find the rules of a source table that its target lacks. Pure.

The target's schema usually comes from an ORM, which knows nothing of the SQL that was added to the SQLite migrations by
hand. Rules are matched by their columns, because each engine's migrations choose other names.

Only partial unique indexes and checks get a statement that creates them. An ORM manages the other indexes, and its
next migration would drop one that it does not know.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from matriarch.move.options import Options
from matriarch.move.plan import TablePlan
from matriarch.move.rules.target_rules import TargetIndex, TargetRules
from matriarch.move.rules.translation import follows_from_type, used_columns
from matriarch.move.schema.catalog import CheckDefinition, IndexDefinition, TableDefinition
from matriarch.move.schema.tokens import display
from matriarch.postgres.sql import quote

Tokens = tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Translation:
    """A condition of the source, for the target."""

    sql: str
    normal_form: str


@dataclass(frozen=True, slots=True)
class MissingRule:
    description: str
    column: str | None = None
    statement: str | None = None  # creates exactly this rule
    similar: str | None = None  # a rule of the target that may be the user's own translation


@dataclass(frozen=True, slots=True)
class RuleComparison:
    definition: TableDefinition
    triggers: Sequence[str]
    plan: TablePlan
    target: TargetRules
    translations: Mapping[Tokens, Translation]  # of the conditions that have an exact one
    options: Options

    def missing_rules(self) -> Iterator[MissingRule]:
        definition = self.definition
        if definition.rowid_column and not self._has_unique_key([definition.rowid_column]):
            yield MissingRule("the primary key")
        for index in definition.indexes:
            if not self._has_index(index):
                yield self._missing_index(index)
        for check in definition.checks:
            if not self._has_check(check):
                yield self._missing_check(check)
        yield from self._missing_foreign_keys()
        for trigger in self.triggers:
            if not self._has_name(trigger, self.target.triggers):
                yield MissingRule(f"trigger {trigger}")
        for name, column in self.plan.columns.items():
            collation = definition.columns[name].collation
            if collation != "BINARY" and column.name not in self.target.collated:
                yield MissingRule(f"COLLATE {collation}, so its queries and keys compare the text exactly", name)

    def _in_target(self, columns: Iterable[str]) -> list[str]:
        """A column that does not move gets a name that matches nothing."""
        return [self.plan.columns[name].name if name in self.plan.columns else "" for name in columns]

    def _has_name(self, name: str, target_names: Iterable[str]) -> bool:
        return self.options.styled(name).lower() in map(str.lower, target_names)

    def _has_unique_key(self, columns: Iterable[str]) -> bool:
        """A unique index on fewer columns is stricter."""
        names = set(self._in_target(columns))
        whole = [index for index in self.target.indexes if index.is_unique and index.condition is None]
        return any(index.columns <= names or set(index.keys) <= names for index in whole)

    def _key_columns(self, index: IndexDefinition) -> list[str]:
        columns = []
        for term in index.terms:
            columns += [term.column] if term.column else used_columns(term.expression, self.definition)
        return columns

    def _is_plain(self, index: IndexDefinition) -> bool:
        """Whether the keys are columns. A collation that an index inherits is reported with its column."""
        columns = self.definition.columns
        return all(term.column and term.collation == columns[term.column].collation for term in index.terms)

    def _has_index(self, index: IndexDefinition) -> bool:
        candidates = [other for other in self.target.indexes if other.is_unique or not index.unique]
        columns = self._key_columns(index)
        keys = self._in_target(columns)
        if not self._is_plain(index):  # The expressions of the two engines cannot be compared.
            return any(self._ignores_case_or_computes(other) and other.columns >= set(keys) for other in candidates)
        if not index.unique:
            usable = [other for other in candidates if other.condition is None or index.condition]
            return any(list(other.keys[: len(keys)]) == keys for other in usable)
        if self._has_unique_key(columns):
            return True
        if not index.condition:
            return False
        translation = self.translations.get(tuple(index.condition))
        return any(
            self._has_name(index.name, [other.name]) or (translation and translation.normal_form == other.condition)
            for other in self._partial_indexes_on(keys)
        )

    def _ignores_case_or_computes(self, index: TargetIndex) -> bool:
        return None in index.keys or bool(index.columns & self.target.collated)

    def _partial_indexes_on(self, keys: Sequence[str]) -> list[TargetIndex]:
        partial = [index for index in self.target.indexes if index.is_unique and index.condition is not None]
        return [index for index in partial if set(index.keys) == set(keys)]

    def _missing_index(self, index: IndexDefinition) -> MissingRule:
        columns = self._key_columns(index)
        name = {"pk": "the primary key", "u": "the unique constraint"}.get(index.origin)
        name = name or f"{'unique index' if index.unique else 'index'} {index.name}"
        description = f"{name} on ({', '.join(columns)})"
        if not (index.unique and index.condition):
            return MissingRule(description)

        description += f" WHERE {display(index.condition)}"
        keys = self._in_target(columns)
        tested = set(self._in_target(used_columns(index.condition, self.definition)))
        for other in self._partial_indexes_on(keys):
            if other.columns == {*keys, *tested} and not self._is_accounted_for(other.name, other.condition):
                return MissingRule(description, similar=other.name)
        translation = self.translations.get(tuple(index.condition))
        if translation is None or not self._has_exact_keys(index):
            return MissingRule(description)
        statement = (
            f"CREATE UNIQUE INDEX {quote(self.options.styled(index.name))} ON {self.plan.target.identifier} "
            f"({', '.join(map(quote, keys))}) WHERE {translation.sql}"
        )
        return MissingRule(description, statement=statement)

    def _has_exact_keys(self, index: IndexDefinition) -> bool:
        for term in index.terms:
            column = self.plan.columns.get(term.column or "")
            if column is None or term.collation != "BINARY" or column.name in self.target.collated:
                return False
        return True

    def _has_check(self, check: CheckDefinition) -> bool:
        if follows_from_type(check.expression, self.definition, self.plan):
            return True
        if check.name and self._has_name(check.name, [other.name for other in self.target.checks]):
            return True
        translation = self.translations.get(tuple(check.expression))
        return any(translation and translation.normal_form == other.condition for other in self.target.checks)

    def _missing_check(self, check: CheckDefinition) -> MissingRule:
        description = f"CHECK ({display(check.expression)})"
        columns = used_columns(check.expression, self.definition)
        for other in self.target.checks:
            is_on_same_columns = other.columns == set(self._in_target(columns))
            if is_on_same_columns and not self._is_accounted_for(other.name, other.condition):
                return MissingRule(description, similar=other.name)
        if (translation := self.translations.get(tuple(check.expression))) is None:
            return MissingRule(description)
        name = f"CONSTRAINT {quote(self.options.styled(check.name))} " if check.name else ""
        statement = f"ALTER TABLE {self.plan.target.identifier} ADD {name}CHECK ({translation.sql})"
        return MissingRule(description, statement=statement)

    def _is_accounted_for(self, name: str, condition: str | None) -> bool:
        """Whether a rule of the target is known to be the counterpart of another rule of the source."""
        source_names = [rule.name for rule in self.definition.checks if rule.name]
        source_names += [rule.name for rule in self.definition.indexes]
        if any(self._has_name(source_name, [name]) for source_name in source_names):
            return True
        return any(translation.normal_form == condition for translation in self.translations.values())

    def _missing_foreign_keys(self) -> Iterator[MissingRule]:
        table = self.plan.target
        present = [set(key.columns) for key in table.foreign_keys]
        for key in self.definition.foreign_keys:
            if set(self._in_target(key.columns)) not in present:
                yield MissingRule(f"the foreign key to {key.parent}", ",".join(key.columns))
