"""What a migration can lose. Pure."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from matriarch.common.plural import counted

LossKind = Literal[
    "Table",
    "Column",
    "Rows",
    "Values",
    "Precision",
    "Counter",
    "QuotedName",
    "Exchanged",
    "Overwritten",
    "Trigger",
    "Policy",
    "RowSecurity",
    "Default",
    "Constraint",
    "GeneratedColumn",
    "Index",
    "Unique",
    "Rule",
    "View",
]


@dataclass(frozen=True, slots=True)
class Loss:
    kind: LossKind
    table: str
    column: str | None = None  # or the name of a trigger, a partition or another part of the table
    rows: int | None = None  # the rows that were affected; None if they were not counted
    target: str | None = None  # the column that got the wrong values

    @property
    def object_name(self) -> str:
        """The name by which the user allows this loss."""
        part = {"Rows": None, "Counter": "id-counter", "QuotedName": self.target}.get(self.kind, self.column)
        return self.table if part is None else f"{self.table}.{part}"

    def describe(self) -> str:
        amount = "" if self.rows is None else f" ({counted(self.rows, 'row')})"
        rows = "all rows" if self.rows is None else counted(self.rows, "row")
        descriptions = {
            "Table": f"table {self.table}{amount}",
            "Column": f"column {self.table}.{self.column}{amount}",
            "Rows": f"{rows} of {self.column or self.table}",
            "Exchanged": f"values of {self.table}.{self.column}, which a rebuild put into column {self.target}",
            "Overwritten": f"values of {self.table}.{self.column}, which now has the same value in every row",
            "Unique": f"unique index {self.column} of {self.table}",
            "Values": f"all values of {self.table}.{self.column}{amount}",
            "Precision": f"values of {self.table}.{self.column} in a change of type{amount}",
            "Default": f"the default of {self.table}.{self.column}",
            "GeneratedColumn": f"generated column {self.table}.{self.column}",
            "RowSecurity": f"the {str(self.column).replace('-', ' ')} of {self.table}",
            "View": f"view {self.table}",
            "Counter": f"the ID counter of {self.table}",
            "QuotedName": f'values of {self.object_name}, because the unknown name "{self.column}" became a string',
        }
        return descriptions.get(self.kind, f"{self.kind.lower()} {self.column} of {self.table}")


def side_effect_warning(loss: Loss) -> str:
    """Describe a loss that was allowed, or that stops no deploy because it is often intended."""
    if loss.kind == "Rows":
        amount = f" ({counted(loss.rows, 'row')})" if loss.rows else ""
        return f"A DELETE removed all rows of {loss.table}{amount}. If it was meant to keep some, restore them."
    return f"It also dropped {loss.describe()}. Create it again if the application needs it."
