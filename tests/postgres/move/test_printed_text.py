"""Verification relies on converters that return exactly what PostgreSQL prints. Compare them on random values."""

import asyncio
import contextlib

from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from matriarch.move import target
from matriarch.move.conversion import converter_for
from matriarch.move.copy_format import encode_rows
from matriarch.move.values import ConversionError
from matriarch.sql.server import Server

TYPES = (
    "text",
    "varchar(3)",
    "char(3)",
    "boolean",
    "smallint",
    "bigint",
    "bytea",
    "numeric",
    "numeric(65,30)",
    "numeric(5,2)",
    "numeric(3,-1)",
    "timestamp(3)",
    "timestamp(0)",
    "timestamptz",
    "date",
    "time",
)
VALUES = st.one_of(
    st.integers(-(2**63), 2**63 - 1),
    st.integers(-700_000, 2_000_000).map(lambda days: days * 86_400_000),
    st.floats(allow_nan=False),
    st.decimals(-2000, 2000, places=2).map(str),
    st.datetimes().map(str),
    st.text(st.characters(codec="utf-8")),
    st.text(st.characters(max_codepoint=127), max_size=3),
    st.binary(),
)


def test_postgresql_prints_what_the_converters_return(databases):
    databases.postgres(f"CREATE TABLE t ({', '.join(f'c{i} {name}' for i, name in enumerate(TYPES))})")

    async def round_trip(column, data):
        printed = bytearray()

        async def receive(chunk):
            printed.extend(chunk)

        await session.execute("BEGIN")
        await session.copy_to_table("t", schema_name="public", columns=[column], source=memoryview(data))
        await session.copy_from_table("t", schema_name="public", columns=[column], output=receive)
        await session.execute("ROLLBACK")
        return printed

    @settings(max_examples=40, deadline=None, suppress_health_check=[HealthCheck.too_slow])
    @given(st.lists(VALUES, min_size=20))
    def compare(values):
        for column in table.typed_columns:
            texts = [None]
            for value in values:
                with contextlib.suppress(ConversionError):
                    texts.append(converter_for(column.type)(value))
            data = encode_rows([texts])
            assert sorted(runner.run(round_trip(column.name, data)).split(b"\n")) == sorted(data.split(b"\n"))

    with asyncio.Runner() as runner:
        session = runner.run(Server.from_url(databases.url).connect())
        try:
            (table,) = runner.run(target.read_tables(session, "public"))
            compare()
        finally:
            runner.run(session.close())
