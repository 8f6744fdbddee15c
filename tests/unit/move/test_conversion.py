"""The conversion of single values. tests/postgres/move compares the same converters with a real server."""

import contextlib
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.decide.epoch_units import Unit
from matriarch.move.column_type import ColumnType, ValueRules
from matriarch.move.columns import convert_column
from matriarch.move.conversion import converter_for
from matriarch.move.findings import Problem
from matriarch.move.values import ConversionError, InvalidText


def numeric(precision, scale):
    return ColumnType("numeric", (precision << 16 | scale & 0x7FF) + 4)


TEXT, BOOL, INT, BIGINT, BYTEA, JSONB, REAL, DOUBLE, DATE, TIME, NUMERIC = map(
    ColumnType, ("text", "bool", "int4", "int8", "bytea", "jsonb", "float4", "float8", "date", "time", "numeric")
)
VARCHAR_3 = ColumnType("varchar", 7)
CHAR_3 = ColumnType("bpchar", 7)
TIMESTAMP_3 = ColumnType("timestamp", 3)
TIMESTAMP = ColumnType("timestamp")
ENUM = ColumnType("enum", labels=frozenset({"A"}))

CONVERTED = [
    (TEXT, "", ""),
    (TEXT, 12, "12"),
    (VARCHAR_3, "漢字🐘", "漢字🐘"),
    (CHAR_3, "a", "a  "),
    (BOOL, 1, "t"),
    (BOOL, 0, "f"),
    (INT, -(2**31), "-2147483648"),
    (INT, 7.0, "7"),
    (INT, "42", "42"),
    (BYTEA, b"\0\xff", "\\x00ff"),
    (BYTEA, "é", "\\xc3a9"),
    (JSONB, 1.5, "1.5"),
    (JSONB, r'"\\u0000"', r'"\\u0000"'),
    (NUMERIC, 1e-7, "0.0000001"),
    (NUMERIC, "1.10", "1.10"),
    (numeric(4, 2), 0.1, "0.10"),
    (numeric(2, 2), -0.0, "0.00"),
    (numeric(2, -2), 1200, "1200"),
    (REAL, 0.1, "0.1"),
    (DOUBLE, 3, "3.0"),
    (ENUM, "A", "A"),
    (TIMESTAMP_3, -1, "1969-12-31 23:59:59.999"),
    (TIMESTAMP_3, "2024-02-29T12:34:50.000+00:00", "2024-02-29 12:34:50"),
    (TIMESTAMP_3, "2024-03-01 01:00:00.120000000 +0530", "2024-02-29 19:30:00.12"),
    (TIMESTAMP_3, "2024-02-29 12:34:56 UTC", "2024-02-29 12:34:56"),
    (TIMESTAMP_3, "2024-02-29", "2024-02-29 00:00:00"),
    (ColumnType("timestamptz", 0), 0, "1970-01-01 00:00:00+00"),
    (DATE, "2024-02-29T00:00:00.000Z", "2024-02-29"),
    (TIME, 1500, "00:00:01.5"),
]

REFUSED = [
    (TEXT, "a\0", Problem.NUL_CHARACTER),
    (TEXT, InvalidText(b"\xe9"), Problem.INVALID_UTF8),
    (TEXT, b"\xff", Problem.WRONG_TYPE),
    (VARCHAR_3, "abc ", Problem.TOO_LONG),
    (BOOL, 2, Problem.WRONG_TYPE),
    (BOOL, "maybe", Problem.WRONG_TYPE),
    (INT, 2**31, Problem.OUT_OF_RANGE),
    (INT, 1.5, Problem.LOST_PRECISION),
    (INT, "007", Problem.WRONG_TYPE),
    (BIGINT, 2.0**63, Problem.OUT_OF_RANGE),
    (BYTEA, 1, Problem.WRONG_TYPE),
    (JSONB, r'"\\\u0000"', Problem.NUL_CHARACTER),
    (numeric(4, 2), 100, Problem.OUT_OF_RANGE),
    (numeric(4, 2), 0.1 + 0.2, Problem.LOST_PRECISION),
    (numeric(2, -2), 1250, Problem.LOST_PRECISION),
    (NUMERIC, "NaN", Problem.WRONG_TYPE),
    (REAL, 0.123456789, Problem.LOST_PRECISION),
    (REAL, 1e-60, Problem.LOST_PRECISION),
    (REAL, 1e39, Problem.OUT_OF_RANGE),
    (DOUBLE, 2**53 + 1, Problem.LOST_PRECISION),
    (ENUM, "a", Problem.NOT_IN_ENUM),
    (TIMESTAMP_3, "2024-02-29 12:34:56.7891", Problem.LOST_PRECISION),
    (TIMESTAMP, "2024-02-29 12:34:56.1234567", Problem.LOST_PRECISION),
    (TIMESTAMP_3, "2023-02-29 00:00:00", Problem.INVALID_VALUE),
    (TIMESTAMP_3, "2023-02-29T00:00:00.000+00:00", Problem.INVALID_VALUE),
    (TIMESTAMP_3, "now", Problem.INVALID_VALUE),
    (TIMESTAMP_3, "2024-02-29-01", Problem.INVALID_VALUE),
    (TIMESTAMP_3, 2460370.02, Problem.AMBIGUOUS_UNIT),
    (TIMESTAMP_3, 1709210096789000, Problem.AMBIGUOUS_UNIT),
    (JSONB, b"\x33123", Problem.WRONG_TYPE),
    (DATE, 1709210096789, Problem.LOST_PRECISION),
    (TIME, "2024-02-29 12:00:00", Problem.LOST_PRECISION),
]


@pytest.mark.parametrize(("target", "value", "text"), CONVERTED)
def test_converted(target, value, text):
    assert converter_for(target)(value) == text
    assert list(convert_column(target, [None, value, value])) == [None, text, text]


@pytest.mark.parametrize(("target", "value", "problem"), REFUSED)
def test_refused(target, value, problem):
    with pytest.raises(ConversionError) as caught:
        converter_for(target)(value)
    assert caught.value.problem is problem
    with pytest.raises(ConversionError):
        convert_column(target, [value, None])


ADAPTER_DATES = st.builds(
    "{}-02-{}T{}:00:10.{}+0{}:00".format,
    *map(st.sampled_from, (("0000", "2023", "2024"), (28, 29), (23, 24), ("000", "100", "123"), (0, 0, 1))),
)
UNIFORM = (st.integers(-(2**33), 2**50), st.floats(allow_nan=False), st.text("a\0"), st.binary(), ADAPTER_DATES)


@given(st.one_of([st.lists(st.none() | values, min_size=1, max_size=4) for values in UNIFORM]))
def test_a_batch_converts_like_its_single_values(values):
    for target in {target for target, _, _ in CONVERTED}:
        try:
            expected = [None if value is None else converter_for(target)(value) for value in values]
        except ConversionError:
            with pytest.raises(ConversionError):
                convert_column(target, values)
        else:
            assert list(convert_column(target, values)) == expected


@given(st.integers(-(2**63), 2**63 - 1) | st.floats(allow_nan=False) | st.text() | st.binary())
def test_any_value_becomes_text_without_nul_or_is_refused(value):
    for target in {target for target, _, _ in CONVERTED}:
        with contextlib.suppress(ConversionError):
            assert "\0" not in converter_for(target)(value)


@given(st.integers(-62_000_000_000_000, 253_000_000_000_000), st.integers(-14 * 60, 14 * 60))
def test_all_forms_of_one_instant_convert_alike(milliseconds, offset_minutes):
    instant = datetime(1970, 1, 1, tzinfo=UTC) + timedelta(milliseconds=milliseconds)
    local = instant.astimezone(timezone(timedelta(minutes=offset_minutes)))
    convert = converter_for(TIMESTAMP_3.with_rules(ValueRules(Unit.MILLISECONDS)))
    text = convert(milliseconds)
    assert datetime.fromisoformat(f"{text}Z") == instant
    assert convert(local.isoformat(timespec="milliseconds")) == convert(local.isoformat(" ")) == text


@given(st.floats(allow_nan=False, allow_infinity=False))
def test_a_decimal_is_never_rounded(value):
    assert float(converter_for(NUMERIC)(value)) == value
    with contextlib.suppress(ConversionError):
        assert Decimal(converter_for(numeric(65, 30))(value)) == Decimal(repr(value))


@given(st.integers(-999_999, 999_999), st.integers(-30, 30))
def test_a_real_takes_any_number_of_six_digits(digits, exponent):
    value = float(f"{digits}e{exponent}")
    assert float(converter_for(REAL)(value)) == value
