"""Read and print the plans of `EXPLAIN (VERBOSE, FORMAT JSON)`. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Literal, NamedTuple

from matriarch.insights.redact import redact_expression
from matriarch.postgres.sql import quote

CONDITIONS = ("Hash Cond", "Merge Cond", "Join Filter", "Index Cond", "Recheck Cond", "Filter")
MAX_LINES = 100
_MAX_EXPRESSION_LENGTH = 1000
_PARTITION_NUMBER = re.compile(r"_\d+$")  # The partitions of `orders o` have the aliases o_1, o_2 and so on.
_SCANS = ("Seq Scan", "Index Scan", "Index Only Scan", "Bitmap Heap Scan")

Node = dict[str, Any]
TableKind = Literal["table", "partitioned", "hypertable", "internal"]
"""Internal tables belong to PostgreSQL, an extension or Matriarch."""


def unquote(name: str) -> str:
    return name[1:-1].replace('""', '"') if name.startswith('"') else name


class Table(NamedTuple):
    schema: str
    name: str

    @property
    def sql(self) -> str:
        return f"{quote(self.schema)}.{quote(self.name)}"

    def __str__(self) -> str:
        return f"{self.schema}.{self.name}" if self.schema else self.name


class Relation(NamedTuple):
    """A table, a partition or a chunk."""

    parent: Table
    """The table that the user created. That is the relation itself, unless it is a partition or a chunk."""
    kind: TableKind = "table"
    """Of the parent."""
    pages: int = 0
    rows: float = 0
    row_security: bool = False
    domain_casts: Sequence[str] = ()
    """How plans print the columns of a domain type, such as `(quantity)::integer`."""


class Column(NamedTuple):
    type: str
    modifier: int = -1
    is_unbounded: bool = False


@dataclass(frozen=True, slots=True)
class Scan:
    """The nodes that read one of the user's tables. There is one for each partition or chunk."""

    table: Table
    nodes: list[Node] = field(default_factory=list)
    relations: dict[Table, Relation] = field(default_factory=dict)

    @property
    def kind(self) -> TableKind:
        return next((relation.kind for relation in self.relations.values() if relation.kind != "table"), "table")

    @property
    def pages(self) -> int:
        return sum(relation.pages for relation in self.relations.values())

    @property
    def rows(self) -> float:
        return sum(relation.rows for relation in self.relations.values())

    @property
    def row_security(self) -> bool:
        return any(relation.row_security for relation in self.relations.values())

    @property
    def is_sequential(self) -> bool:
        return bool(max(self.nodes, key=lambda node: node["Total Cost"])["Node Type"] == "Seq Scan")


@dataclass(frozen=True)
class Plan:
    root: Node
    relations: Mapping[Table, Relation] = field(default_factory=dict)
    search_path: str = ""
    needs_session: bool = False
    """True if the row estimates depend on a setting that only the application's session has."""

    @property
    def cost(self) -> float:
        return float(self.root["Total Cost"])

    @property
    def rows(self) -> float:
        """Return the rows that the statement is expected to return or change."""
        top = self.root
        if top["Node Type"] == "Custom Scan":  # TimescaleDB wraps the writes to a hypertable.
            top = top.get("Plans", [top])[0]
        if top["Node Type"] == "ModifyTable":
            sources = (node for node in top.get("Plans", ()) if node["Parent Relationship"] == "Outer")
            return float(next(sources, top)["Plan Rows"])
        return float(self.root["Plan Rows"])

    def nodes(self) -> Iterator[Node]:
        return (node for _, node in _walk(self.root))

    def has(self, *node_types: str) -> bool:
        return any(node["Node Type"] in node_types for node in self.nodes())

    def index_names(self) -> set[str]:
        return {node["Index Name"] for node in self.nodes() if "Index Name" in node}

    def relation(self, node: Node) -> Relation:
        return self.relations.get(table_of(node)) or Relation(table_of(node))

    @cached_property
    def scans(self) -> dict[str, Scan]:
        """The scans of the user's tables by alias. The partitions of a table share the alias of the first."""
        scans: dict[str, Scan] = {}
        shared: dict[Table, str] = {}
        for node in self.nodes():
            if node["Node Type"] in _SCANS and (relation := self.relation(node)).kind != "internal":
                alias = node["Alias"] if relation.kind == "table" else shared.setdefault(relation.parent, node["Alias"])
                scan = scans.setdefault(alias, Scan(relation.parent))
                scan.nodes.append(node)
                scan.relations[table_of(node)] = relation
        return scans

    @cached_property
    def aliases(self) -> dict[str, str]:
        """The key in `scans` for each name that expressions use. Joins and sorts name the parent of partitions."""
        of_nodes = {}
        of_parents = {}
        for alias, scan in self.scans.items():
            for node in scan.nodes:
                of_nodes[node["Alias"]] = alias
            if scan.kind != "table":
                of_parents[scan.table.name] = alias
                of_parents[_PARTITION_NUMBER.sub("", alias)] = alias
        return of_parents | of_nodes

    def tables(self) -> set[Table]:
        return {scan.table for scan in self.scans.values()}

    def render(self) -> str:
        """Return the plan much as EXPLAIN prints it, without the constants that views and policies contribute."""
        lines = []
        for depth, node in _walk(self.root):
            prefix = "    " * depth + "-> " if depth else ""
            indent = " " * (len(prefix) + 2)
            lines.append(prefix + _heading(node))
            for label in ("Sort Key", "Group Key", *CONDITIONS):
                if value := node.get(label):
                    expression = redact_expression(value if isinstance(value, str) else ", ".join(value))
                    lines.append(f"{indent}{label}: {expression[:_MAX_EXPRESSION_LENGTH]}")
        return "\n".join(lines if len(lines) <= MAX_LINES else [*lines[:MAX_LINES], "..."])


def table_of(node: Node) -> Table:
    return Table(node.get("Schema", ""), node["Relation Name"])


def _walk(node: Node, depth: int = 0) -> Iterator[tuple[int, Node]]:
    yield depth, node
    for child in node.get("Plans", ()):
        yield from _walk(child, depth + 1)


def _heading(node: Node) -> str:
    words = [node["Operation"] if node["Node Type"] == "ModifyTable" else node["Node Type"]]
    if node.get("Parallel Aware"):
        words.insert(0, "Parallel")
    if "Subplan Name" in node:
        words.insert(0, f"{node['Subplan Name']}:")
    if node.get("Join Type", "Inner") != "Inner":
        words.append(f"({node['Join Type']})")
    if "Index Name" in node:
        words.append(f"using {node['Index Name']}")
    if "Relation Name" in node:
        words.append(f"on {node['Relation Name']}")
        if node["Alias"] != node["Relation Name"]:
            words.append(node["Alias"])
    return f"{' '.join(words)}  (cost={node['Startup Cost']:.2f}..{node['Total Cost']:.2f} rows={node['Plan Rows']})"
