"""Decide whether the values that remain after a scrub fail the copy. Pure. Messages name columns, never values.

A replaced value that remains fails the copy, unless the user has accepted its column. A match that a correct script
can leave too, such as a common first name, only gives a warning.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

from matriarch.common.errors import Refused
from matriarch.common.plural import counted
from matriarch.common.reasons import Reason
from matriarch.copies.script import ScrubScript, looks_like_log
from matriarch.copies.verification.addresses import count_repeated, count_skipped
from matriarch.copies.verification.search import ColumnName, Search, UnchangedValues
from matriarch.copies.verification.values import Value

# Even two small columns can share so many values by chance.
_CHANCE_WORDS = 2
_CHANCE_CATEGORIES = 5


@dataclass(frozen=True, slots=True)
class ScrubPolicy:
    allowed_columns: Collection[str] = ()


@dataclass(frozen=True, slots=True)
class DisabledTrigger:
    name: str  # with its kind, since it may be a rule
    table: str  # a label
    words: Collection[str]  # of its body and arguments


@dataclass(frozen=True, slots=True)
class ScrubCheck:
    sampled_values: int
    remaining_in: tuple[str, ...]
    repeated_in: tuple[str, ...]  # the other columns with a match, which may be the original of a deleted log entry
    unchanged: tuple[UnchangedValues, ...]

    def summary(self) -> str:
        if self.remaining_in or self.repeated_in:
            columns = ", ".join(sorted((*self.remaining_in, *self.repeated_in)))
            result = f"A search for a sample of the replaced and deleted values found some in {columns}."
        elif self.sampled_values:
            result = f"A search for a sample of {counted(self.sampled_values, 'replaced value')} found none."
        else:
            result = "The script replaced no distinctive value of the sample, so there was nothing to search for."
        if self.unchanged:
            result = f"Sampled values stayed unchanged in {counted(len(self.unchanged), 'scrubbed column')}. {result}"
        return f"{result} A sample cannot prove that no personal data remains."


@dataclass(slots=True)
class _Remainder:
    origins: set[ColumnName] = field(default_factory=set)
    triggers: set[str] = field(default_factory=set)
    is_leak: bool = False  # Neither chance nor a spared row explains the matches.

    def describe(self, column: ColumnName) -> str:
        # A value from another column of the same table is the likeliest explanation.
        origin = min(self.origins, key=lambda candidate: (candidate.table != column.table, candidate))
        disabled = f"; disabled: {', '.join(sorted(self.triggers))}" if self.triggers else ""
        return f"{column} (from {origin}{disabled})"


@dataclass(frozen=True, slots=True)
class Evidence:
    search: Search
    script: ScrubScript
    triggers: Sequence[DisabledTrigger]
    logs: Collection[str]  # the names of the tables to which triggers append, in lower case

    def judge(self, policy: ScrubPolicy) -> tuple[ScrubCheck, list[str]]:
        """Return the result and its warnings. Raises Refused (VerificationFailed)."""
        count, remainders = self._remainders()
        repeats = self._other_matches(remainders)
        check = ScrubCheck(
            sampled_values=count,
            remaining_in=tuple(sorted(map(str, remainders))),
            repeated_in=tuple(sorted(map(str, repeats))),
            unchanged=tuple(self.search.unchanged()),
        )
        allowed = {*policy.allowed_columns, *(name.removeprefix("public.") for name in policy.allowed_columns)}
        warnings = self._possibly_intended(check.unchanged, repeats, allowed)
        reported = sorted(column for column in remainders if str(column) not in allowed)
        leaks = [remainders[column].describe(column) for column in reported if remainders[column].is_leak]
        if doubts := [remainders[column].describe(column) for column in reported if not remainders[column].is_leak]:
            warnings.append(
                f"Common or spared values that {self.script.file} removed also occur in {', '.join(doubts)}. Scrub "
                "these columns if they are personal, or accept one with --allow-remaining TABLE.COLUMN."
            )
        problems = []
        if leaks:
            problems.append(f"Values that {self.script.file} replaced remain in {', '.join(leaks)}.")
        missed = self._missed_addresses(repeats)
        if counts := [f"{column} ({missed[column]})" for column in sorted(missed) if str(column) not in allowed]:
            problems.append(f"Sampled email addresses of the source remain in {', '.join(counts)}.")
        if not problems:
            return check, warnings
        advice = "Scrub these columns in the script too, or accept one with --allow-remaining TABLE.COLUMN."
        findings = " ".join([*problems, advice, *warnings])
        raise Refused(
            f"{findings} A sample cannot prove that the other columns are clean. The destination is unchanged.",
            reason=Reason.VERIFICATION_FAILED,
        )

    @property
    def _script_text(self) -> str:
        return " ".join(statement.text for statement in self.script.statements).casefold()

    def _possibly_intended(
        self, unchanged: Sequence[UnchangedValues], repeats: dict[ColumnName, _Remainder], allowed: Collection[str]
    ) -> list[str]:
        """Return the warnings that a correct script can cause too."""
        warnings = []
        if counts := [str(values) for values in unchanged if values.column not in allowed]:
            warnings.append(
                f"{self.script.file} left sampled values in columns that it scrubs ({'; '.join(counts)}). Check that "
                "it skips those rows on purpose: a condition such as role <> 'admin' also skips nulls."
            )
        if columns := [repeats[column].describe(column) for column in sorted(repeats) if str(column) not in allowed]:
            warnings.append(
                f"Values of deleted rows also occur in {', '.join(columns)}. Scrub these columns if they are personal, "
                "or accept one with --allow-remaining TABLE.COLUMN."
            )
        return warnings

    def _missed_addresses(self, repeats: Collection[ColumnName]) -> dict[ColumnName, int]:
        """Count the addresses in skipped rows and in `repeats`, where there are too many to be intended."""
        search = self.search
        script = self._script_text
        missed = {}
        for column, addresses in self._addresses_of_deleted_rows().items():
            if column in repeats:
                missed[column] = count_repeated(addresses, script)
        for column in search.partly_scrubbed():
            kept, replaced = search.addresses(column)
            missed[column] = count_skipped(kept, replaced, search.before.fields[column].total(), script)
        return {column: count for column, count in missed.items() if count}

    def _addresses_of_deleted_rows(self) -> dict[ColumnName, set[str]]:
        """Return them by the column that has them now, unless their owner's own row is meant to stay."""
        named_tables = self.script.names()
        scrubbed = set(self.search.partly_scrubbed())
        found: defaultdict[ColumnName, set[str]] = defaultdict(set)
        for origin, value, locations in self.search.removed():
            table = self.search.before.tables[origin.table]
            # A log that the copy has emptied by itself may repeat any table.
            if value.address is None or table.name not in named_tables:
                continue
            if not any(location in scrubbed or location.table in table.parents for location in locations):
                for location in locations:
                    found[location].add(value.address)
        return found

    def _other_matches(self, remainders: Collection[ColumnName]) -> dict[ColumnName, _Remainder]:
        matches: defaultdict[ColumnName, _Remainder] = defaultdict(_Remainder)
        for origin, _, locations in self.search.removed():
            for location in locations.difference(remainders):
                matches[location].origins.add(origin)
        return matches

    def _remainders(self) -> tuple[int, dict[ColumnName, _Remainder]]:
        """Return the number of values that count, and what each column still has of them."""
        removed = list(self.search.removed())
        origins = {origin for origin, _, _ in removed}
        rewritten = set(filter(self._was_rewritten, origins))
        counted_values: defaultdict[ColumnName, set[Value]] = defaultdict(set)
        matches: defaultdict[tuple[ColumnName, ColumnName], set[Value]] = defaultdict(set)
        for origin, value, locations in removed:
            if origin in rewritten or (value.is_whole_field and not self._was_duplicate(origin, locations, rewritten)):
                counted_values[origin].add(value)
                for location in locations:
                    matches[origin, location].add(value)

        remainders: defaultdict[ColumnName, _Remainder] = defaultdict(_Remainder)
        for (origin, location), values in matches.items():
            remainder = remainders[location]
            remainder.origins.add(origin)
            was_replaced = origin in rewritten
            if self._is_leak(origin, location, values, len(counted_values[origin]), was_replaced=was_replaced):
                remainder.is_leak = True
                for trigger in self._triggers_for(location):
                    if was_replaced or trigger.table == origin.table:
                        remainder.triggers.add(f"{trigger.name} on {trigger.table}")
        return len(set().union(*counted_values.values())), remainders

    def _is_leak(
        self, origin: ColumnName, location: ColumnName, matches: set[Value], removed: int, *, was_replaced: bool
    ) -> bool:
        """Judge the `matches` that `location` has among the `removed` values of `origin`."""
        values = {value for value in matches if not self.search.is_spared(value)}
        if any(value.address for value in values):
            return True
        if location.table in self.search.before.tables and self._is_named(location):
            script = self._script_text
            values = {value for value in values if not value.is_pseudonym_in(script)}
        if not was_replaced and location.column.lower() == "id":  # Deleted rows referred to it without a foreign key.
            return False
        is_category = self.search.before.is_category(origin)
        common = {value for value in values if value.is_plain_word or (is_category and value.is_plain_text)}
        if was_replaced and values - common:
            return True

        # A word such as a first name recurs by chance. It takes half of either column to show a duplicate.
        if is_category and len(values) <= _CHANCE_CATEGORIES:
            return False
        if values == common and len(values) <= _CHANCE_WORDS:
            return False
        present = self.search.after.values.get(location, set())
        return 2 * len(values) >= removed or 2 * len(values & present) > len(present)

    def _was_rewritten(self, origin: ColumnName) -> bool:
        """Return False if the column may have lost its values only because rows were deleted."""
        before = self.search.before
        lost_rows = self.search.after.row_counts.get(origin.table, 0) < before.row_counts[origin.table]
        return not lost_rows or self._is_named(origin)

    def _is_named(self, origin: ColumnName) -> bool:
        return self.script.may_rewrite(self.search.before.tables[origin.table].name, origin.column)

    def _was_duplicate(self, origin: ColumnName, locations: set[ColumnName], rewritten: set[ColumnName]) -> bool:
        """Return whether a deleted row only repeated a value that is meant to stay, as an order repeats a product."""
        table = self.search.before.tables[origin.table]
        if table.name in self.logs or looks_like_log(table.name):
            return True
        return any(location in rewritten or location.table in table.parents for location in locations)

    def _triggers_for(self, location: ColumnName) -> list[DisabledTrigger]:
        table = self.search.after.tables.get(location.table)
        if table is None:  # a materialized view
            return []
        return [trigger for trigger in self.triggers if trigger.table == table.label or table.name in trigger.words]
