"""Parse the conditions and sort keys of a plan. Pure.

PostgreSQL prints a plan's expressions in a regular form: with views expanded, every column qualified and quoted, and
every operation in parentheses. That makes a SQL parser unnecessary.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Literal, NamedTuple

from matriarch.insights.postgresql.plans import CONDITIONS, Plan, unquote
from matriarch.sql.tokens import tokenize

RANGES = ("<", "<=", ">", ">=")
CONSTANT = "<constant>"

_NAME = r'"(?:[^"]|"")+"|[a-z_][a-z0-9_]*'
_COLUMN = rf"\(?(?P<alias>{_NAME})\.(?P<column>{_NAME})(?:\)::(?:text|bpchar))?"
_PLAIN = re.compile(_COLUMN)
_CASE_FOLDED = re.compile(rf"(?P<function>lower|upper)\({_COLUMN}\)")
_EXTREME = re.compile(rf"\b(?:min|max)\(\(?(?:(?P<alias>{_NAME})\.)?(?P<column>{_NAME})\)")
_OPERATOR = re.compile(r"(?:OPERATOR\(.+\.)?([-+*/<>=~!@#%^&|?]+)\)?")
_ORDER = re.compile(r"(.*?) ?(DESC NULLS LAST|DESC|NULLS FIRST|)", re.DOTALL)
_MIRRORED = {"<": ">", "<=": ">=", ">": "<", ">=": "<=", "<@": "@>", "@>": "<@"} | {
    operator: operator for operator in ("=", "@@", "&&", "<->", "<=>", "<#>", "<+>")
}

ConditionKind = Literal["filter", "alternative", "join", "ordering"]


class IndexKey(NamedTuple):
    expression: str
    """A column or an expression as CREATE INDEX takes it, with CONSTANT in place of each literal and parameter."""
    columns: tuple[str, ...]
    """As PostgreSQL quotes them."""
    options: str = ""
    """The order or the operator class."""

    @property
    def is_column(self) -> bool:
        return self.columns == (self.expression,)

    @property
    def is_complete(self) -> bool:
        return CONSTANT not in self.expression

    @property
    def sql(self) -> str:
        return f"{self.expression} {self.options}".strip()


class _ScanKey(NamedTuple):
    alias: str
    key: IndexKey


class Comparison(NamedTuple):
    """A condition on a column of a scan, or on an expression of its columns."""

    alias: str
    key: IndexKey
    operator: str
    operand: str
    """It can hold a value of the user, and is never shown."""
    kind: ConditionKind
    """An alternative is a branch of an OR."""


def comparisons(plan: Plan) -> list[Comparison]:
    """Return the conditions on the user's tables, by the aliases of `Plan.scans`."""
    result: list[Comparison] = []
    for node in plan.nodes():
        if node["Node Type"] != "Aggregate":  # Its filter is the HAVING clause.
            for condition in filter(None, map(node.get, CONDITIONS)):
                result += _parse(plan, condition, "filter")
    return list(dict.fromkeys(result))


def distances(plan: Plan) -> Iterator[Comparison]:
    """Yield the operations by which a plan with a LIMIT sorts first, such as the distance to a vector."""
    if plan.has("Limit"):
        for node in plan.nodes():
            for expression in node.get("Sort Key", ())[:1]:
                yield from _parse(plan, expression, "ordering")


def orderings(plan: Plan) -> Iterator[tuple[str, list[IndexKey]]]:
    """Yield the orders in which an index would let a scan stop early: below a LIMIT, and for `min` and `max`."""
    has_limit = plan.has("Limit")
    for node in plan.nodes():
        if has_limit:
            alias, keys = _leading_sort_keys(plan, node.get("Sort Key", ()))
            if keys:
                yield alias, keys
        if node["Node Type"] == "Aggregate" and node.get("Strategy") == "Plain":
            for match in _EXTREME.finditer(" ".join(node.get("Output", ()))):
                # The output of a query on a single table is not qualified.
                owner = plan.aliases.get(unquote(match["alias"])) if match["alias"] else next(iter(plan.scans), None)
                if owner:
                    yield owner, [IndexKey(match["column"], (match["column"],))]


def _leading_sort_keys(plan: Plan, sort_keys: Iterable[str]) -> tuple[str, list[IndexKey]]:
    """Return the first sort keys that one index could supply, and the alias of their scan."""
    alias = ""
    keys = []
    for text in sort_keys:
        match = _ORDER.fullmatch(text)
        if not match:
            break
        expression, order = match.groups()
        parsed = _parse_key(plan, _unwrap(expression))
        if not parsed or alias not in ("", parsed.alias) or not parsed.key.is_complete:
            break
        alias = parsed.alias
        keys.append(parsed.key._replace(options=order))
    return alias, keys


def _parse(plan: Plan, condition: str, kind: ConditionKind) -> Iterator[Comparison]:
    parts = _split(_unwrap(condition))
    operators = [(index, match[1]) for index, part in enumerate(parts) if (match := _OPERATOR.fullmatch(part))]
    if "AND" in parts or "OR" in parts:
        for part in parts:
            if part not in ("AND", "OR"):
                yield from _parse(plan, part, "alternative" if "OR" in parts else kind)
    elif operators:
        position, operator = operators[0]
        left = " ".join(parts[:position])
        right = " ".join(parts[position + 1 :])
        for side, relation, operand in ((left, operator, right), (right, _MIRRORED.get(operator), left)):
            column = _parse_key(plan, side)
            other = _parse_key(plan, operand)
            if relation and column and not (other and other.alias == column.alias):
                yield Comparison(*column, relation, operand, "join" if other else kind)
    elif parts[1:] in (["IS", "NULL"], ["IS", "NOT", "NULL"]):
        if column := _parse_key(plan, parts[0]):
            yield Comparison(*column, "IS", " ".join(parts[2:]), kind)
    else:
        operands = [part for part in parts if part not in ("NOT", "IS", "TRUE", "FALSE")]
        column = _parse_key(plan, operands[0]) if len(operands) == 1 else None
        if column and column.key.is_column:  # a Boolean
            yield Comparison(*column, "=", "", kind)


def _parse_key(plan: Plan, expression: str) -> _ScanKey | None:
    """Return the alias and the key, if all columns of the expression belong to one scan."""
    if match := _PLAIN.fullmatch(expression) or _CASE_FOLDED.fullmatch(expression):
        column = match["column"]
        function = match.groupdict().get("function")
        alias = unquote(match["alias"])
        key = IndexKey(f"{function}({column})" if function else column, (column,))
        return _ScanKey(plan.aliases[alias], key) if alias in plan.aliases else None
    return _parse_expression_key(plan, expression)


def _parse_expression_key(plan: Plan, expression: str) -> _ScanKey | None:
    """Turn an expression into an index key, by masking its constants and removing the alias from its columns."""
    masked = [CONSTANT if kind in ("literal", "parameter") else text for kind, text in tokenize(expression)]
    texts = ["", *masked, "", ""]  # The loop looks at the tokens on both sides of a dot.
    if {"SubPlan", "InitPlan", "ANY", "ALL"} & set(texts):
        return None
    aliases = set()
    columns = []
    for index, text in enumerate(texts):
        if text == "." and texts[index - 2] != "::" and texts[index + 2] != "(":  # neither a type nor a function
            aliases.add(plan.aliases.get(unquote(texts[index - 1])))
            columns.append(texts[index + 1])
            texts[index - 1 : index + 1] = "", ""
    if len(aliases) != 1 or not (owner := aliases.pop()):
        return None
    bare = _unwrap("".join(texts))
    is_domain = bare in plan.relation(plan.scans[owner].nodes[0]).domain_casts
    key = IndexKey(columns[0] if is_domain else f"({bare})", tuple(dict.fromkeys(columns)))
    return _ScanKey(owner, key)


def _unwrap(expression: str) -> str:
    """Remove the parentheses that enclose the whole expression."""
    depth = length = 0
    for _, text in tokenize(expression):
        depth += (text == "(") - (text == ")")
        length += len(text)
        if depth == 0:
            return _unwrap(expression[1:-1]) if text == ")" and length == len(expression) else expression
    return expression


def _split(expression: str) -> list[str]:
    """Split at the spaces that are outside of parentheses, brackets and quotes."""
    parts = [""]
    depth = 0
    for kind, text in tokenize(expression):
        depth += (text in ("(", "[")) - (text in (")", "]"))
        if kind == "space" and depth == 0:
            parts.append("")
        else:
            parts[-1] += text
    return parts
