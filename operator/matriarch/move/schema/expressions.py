"""Translate the expressions of defaults, CHECK constraints and indexes. Pure.

Only constructs that mean the same in both systems are translated. Text that is merely valid in both is not enough:
SQLite's LIKE ignores case, its lower() knows only ASCII, it orders text by bytes, and its booleans are numbers.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from matriarch.decide.epoch_units import NUMBER
from matriarch.move.column_type import INTEGER_BITS, ColumnType
from matriarch.move.conversion import converter_for
from matriarch.move.schema.tokens import parenthesized, tokenize, unquote
from matriarch.move.schema.type_choice import BIGINT, BOOLEAN, BYTEA, NUMERIC, TEXT, is_well_formed
from matriarch.move.values import ConversionError, Value
from matriarch.postgres.sql import literal

_UTC_NOW = "CURRENT_TIMESTAMP AT TIME ZONE 'UTC'"
_EPOCH_NOW = "extract(epoch FROM CURRENT_TIMESTAMP)"
_NOW = {"timestamptz": "CURRENT_TIMESTAMP", "timestamp": _UTC_NOW, "date": _UTC_NOW}


def _now_as_text(pattern: str) -> dict[str, str]:
    return {"text": f"to_char({_UTC_NOW}, '{pattern}')"}


# SQLite's spellings of the current time, in lower case except for formats, and the default for each family of types.
_CLOCK_DEFAULTS: dict[tuple[str, ...], dict[str, str]] = {
    ("current_timestamp", "datetime('now')", "datetime()", "strftime('%Y-%m-%d %H:%M:%S','now')"): (
        _NOW | _now_as_text("YYYY-MM-DD HH24:MI:SS")
    ),
    ("strftime('%Y-%m-%d %H:%M:%f','now')", "datetime('now','subsec')"): _NOW
    | _now_as_text("YYYY-MM-DD HH24:MI:SS.MS"),
    ("strftime('%Y-%m-%dT%H:%M:%fZ','now')",): _NOW | _now_as_text('YYYY-MM-DD"T"HH24:MI:SS.MS"Z"'),
    ("strftime('%Y-%m-%dT%H:%M:%SZ','now')",): _NOW | _now_as_text('YYYY-MM-DD"T"HH24:MI:SS"Z"'),
    ("current_date", "date('now')", "date()"): (
        dict.fromkeys(("date", "timestamp"), f"({_UTC_NOW})::date") | _now_as_text("YYYY-MM-DD")
    ),
    ("current_time", "time('now')", "time()"): {"time": f"({_UTC_NOW})::time"} | _now_as_text("HH24:MI:SS"),
    ("unixepoch()", "unixepoch('now')", "strftime('%s','now')", "cast(strftime('%s','now')asinteger)"): (
        _NOW | {"number": f"floor({_EPOCH_NOW})"}
    ),
    ("unixepoch()*1000", "strftime('%s','now')*1000", "cast(unixepoch('subsecond')*1000asinteger)"): (
        _NOW | {"number": f"floor({_EPOCH_NOW} * 1000)"}
    ),
}
_EQUALITY = {"=": "=", "==": "=", "<>": "<>", "!=": "<>"}
_ORDER = ("<", "<=", ">", ">=")
_PRECEDENCE = {
    "OR": 1,
    "AND": 2,
    **dict.fromkeys((*_EQUALITY, "IS", "IN", "NOT", "LIKE", "BETWEEN"), 4),
    **dict.fromkeys(_ORDER, 5),
    **dict.fromkeys("+-", 6),
    **dict.fromkeys("*/%", 7),
    "||": 8,
}


class UntranslatableError(Exception):
    """The expression has no known equivalent in PostgreSQL."""


@dataclass(frozen=True, slots=True)
class Operand:
    sql: str
    type: ColumnType
    constant: Value | None = None
    collated: bool = False  # SQLite does not compare it byte by byte.


def family(kind: ColumnType) -> str:
    """Return a name that types share if PostgreSQL compares them with each other."""
    if kind.name in (*INTEGER_BITS, "numeric", "float8"):
        return "number"
    return "text" if kind.name == "varchar" else kind.name


def translate_default(sql: str, kind: ColumnType) -> str:
    tokens = tokenize(sql)
    while tokens[0] == "(" and parenthesized(tokens, 0)[1] == len(tokens):
        tokens = tokens[1:-1]
    spelling = "".join(token if "%" in token else token.lower() for token in tokens)
    for spellings, defaults in _CLOCK_DEFAULTS.items():
        if spelling in spellings:
            _require(family(kind) in defaults)
            return f"({defaults[family(kind)]})"
    if len(tokens) == 1 and _constant(tokens[0]) is None and not tokens[0][0].isdigit():
        return _typed_constant(unquote(tokens[0]), kind)  # Here SQLite reads a name as a string.
    operand = translate_expression(tokens, {})
    if operand.constant is not None:
        return _typed_constant(operand.constant, kind)
    _require(kind.name not in INTEGER_BITS or operand.type.name != "numeric")  # PostgreSQL would round it.
    return _coerce(operand, kind)


def translate_expression(tokens: Sequence[str], columns: Mapping[str, Operand]) -> Operand:
    """Translate an expression over `columns`, whose keys are the source's names in lower case."""
    parser = _Parser(tokens, columns)
    try:
        operand = parser.expression()
    except RecursionError:
        raise UntranslatableError from None
    _require(not parser.peek())
    return operand


def translate_condition(tokens: Sequence[str], columns: Mapping[str, Operand]) -> str:
    return _truth(translate_expression(tokens, columns))


class _Parser:
    def __init__(self, tokens: Sequence[str], columns: Mapping[str, Operand]) -> None:
        self._remaining = list(reversed(tokens))
        self._columns = columns

    def peek(self) -> str:
        return self._remaining[-1].upper() if self._remaining else ""

    def _take(self) -> str:
        _require(self._remaining)
        return self._remaining.pop()

    def _accept(self, word: str) -> bool:
        return self.peek() == word and bool(self._take())

    def expression(self, above: int = 0) -> Operand:
        left = self._primary()
        while (precedence := _PRECEDENCE.get(self.peek(), 0)) > above:
            left = self._operation(left, self._take().upper(), precedence)
        return left

    def _primary(self) -> Operand:
        if self._accept("NOT"):
            return _negate(self.expression(_PRECEDENCE["AND"]))
        if self.peek() == "(":
            items = self._list()
            _require(len(items) == 1)
            return items[0]
        text = self._take()
        if text in ("-", "+"):
            text += self._take()
        if (constant := _constant(text)) is not None:
            return constant
        if self.peek() == "(":
            return _call(text.lower(), self._list())
        if self._accept("."):  # The table's name came first.
            text = self._take()
        _require(unquote(text).lower() in self._columns)
        return self._columns[unquote(text).lower()]

    def _list(self) -> list[Operand]:
        _require(self._accept("("))
        items = [self.expression()]
        while self._accept(","):
            items.append(self.expression())
        _require(self._accept(")"))
        return items

    def _operation(self, left: Operand, operator: str, precedence: int) -> Operand:
        if operator == "NOT":
            _require(self.peek() in ("IN", "LIKE", "BETWEEN"))
            return _negate(self._operation(left, self._take().upper(), precedence))
        if operator == "IN":
            _require(_is_comparable(left))
            item_list = ", ".join(_coerce(item, left.type) for item in self._list())
            return Operand(f"({left.sql} IN ({item_list}))", BOOLEAN)
        if operator == "IS":
            return self._is(left, precedence)
        right = self.expression(precedence)
        if operator == "BETWEEN":
            _require(self._accept("AND"))
            return _binary(_compare(left, ">=", right), "AND", _compare(left, "<=", self.expression(precedence)))
        return _binary(left, operator, right)

    def _is(self, left: Operand, precedence: int) -> Operand:
        operator = "IS NOT" if self._accept("NOT") else "IS"
        word = self.peek()
        right = self.expression(precedence)
        if right.sql == "NULL":
            return Operand(f"({left.sql} {operator} NULL)", BOOLEAN)
        if word in ("TRUE", "FALSE") and right.constant is not None:
            return Operand(f"({_truth(left)} {operator} {word})", BOOLEAN)
        return _compare(left, "IS NOT DISTINCT FROM" if operator == "IS" else "IS DISTINCT FROM", right)


def _constant(text: str) -> Operand | None:
    text = {"TRUE": "1", "FALSE": "0"}.get(text.upper(), text)
    if text.upper() == "NULL":
        return Operand("NULL", TEXT)
    if text[0] == "'":
        return Operand(literal(unquote(text)), TEXT, unquote(text))
    if text[:2] in ("x'", "X'"):
        return Operand(f"decode({text[1:]}, 'hex')", BYTEA, bytes.fromhex(text[2:-1]))
    if NUMBER.fullmatch(text):
        return Operand(text, BIGINT, int(text)) if text.lstrip("-+").isdigit() else Operand(text, NUMERIC, float(text))
    return None


def _binary(left: Operand, operator: str, right: Operand) -> Operand:
    if operator in ("AND", "OR"):
        return Operand(f"({_truth(left)} {operator} {_truth(right)})", BOOLEAN)
    if operator in _EQUALITY or operator in _ORDER:
        return _compare(left, _EQUALITY.get(operator, operator), right)
    if operator in ("LIKE", "||"):
        _require(family(left.type) == family(right.type) == "text")
        if operator == "||":
            return Operand(f"({left.sql} || {right.sql})", TEXT)
        return Operand(f"""({left.sql} COLLATE "C" ILIKE {right.sql} ESCAPE '')""", BOOLEAN)
    left = _number(left)
    right = _number(right)
    integers = left.type.name in INTEGER_BITS and right.type.name in INTEGER_BITS
    if operator in "/%":  # Division by zero is NULL in SQLite, and whether it truncates depends on each value.
        _require(integers and right.constant)
    if integers:
        return Operand(f"({left.sql}::bigint {operator} {right.sql})", BIGINT)
    return Operand(f"({left.sql} {operator} {right.sql})", NUMERIC)


def _compare(left: Operand, operator: str, right: Operand) -> Operand:
    _require(_is_comparable(left) and _is_comparable(right))
    kind = left.type if left.constant is None else right.type
    collation = ' COLLATE "C"' if operator in _ORDER and family(kind) == "text" else ""
    return Operand(f"({_coerce(left, kind)}{collation} {operator} {_coerce(right, kind)})", BOOLEAN)


def _is_comparable(operand: Operand) -> bool:
    return not operand.collated and operand.type.name not in ("json", "jsonb")


def _call(name: str, arguments: list[Operand]) -> Operand:
    first = arguments[0]
    if name in ("coalesce", "ifnull"):
        argument_list = ", ".join(_coerce(argument, first.type) for argument in arguments)
        return Operand(f"coalesce({argument_list})", first.type)
    _require(len(arguments) == 1)
    match name, family(first.type):
        case ("length", "text" | "bytea"):
            return Operand(f"length({first.sql})", BIGINT)
        case ("lower" | "upper", "text"):
            return Operand(f'{name}({first.sql} COLLATE "C")', TEXT)
        case ("trim" | "ltrim" | "rtrim", "text") | ("abs", "number"):
            return Operand(f"{name}({first.sql})", first.type)
    raise UntranslatableError


def _number(operand: Operand) -> Operand:
    if operand.type.name == "bool":
        return Operand(f"{operand.sql}::integer", BIGINT)
    _require(family(operand.type) == "number")
    return operand


def _truth(operand: Operand) -> str:
    return operand.sql if operand.type.name == "bool" else f"({_number(operand).sql} <> 0)"


def _negate(operand: Operand) -> Operand:
    return Operand(f"(NOT {_truth(operand)})", BOOLEAN)


def _coerce(operand: Operand, kind: ColumnType) -> str:
    if operand.sql == "NULL" or family(operand.type) == family(kind):
        return operand.sql
    if operand.constant is None:
        raise UntranslatableError
    return _typed_constant(operand.constant, kind)


def _typed_constant(value: Value, kind: ColumnType) -> str:
    """Convert a constant as the column's values are converted."""
    try:
        text = converter_for(kind.without_rounding())(value)
    except ConversionError:
        raise UntranslatableError from None
    _require(is_well_formed(kind, text))
    if kind.name == "bool":
        return "true" if text == "t" else "false"
    return text if family(kind) == "number" and NUMBER.fullmatch(text) else literal(text)


def _require(condition: object) -> None:
    if not condition:
        raise UntranslatableError
