"""The demo's sample: a shop's database, and a migration that looks harmless but loses orders."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from datetime import date, timedelta
from pathlib import Path

import apsw

from matriarch.common.errors import Refused

CUSTOMERS = 500
ORDERS = 5000
BUSY_TIMEOUT_MILLISECONDS = 30_000
_COUNTRIES = ("BR", "DE", "IN", "JP", "NG", "US")

CREATE_SHOP = """\
CREATE TABLE customers (
    id INTEGER PRIMARY KEY,
    email TEXT NOT NULL UNIQUE,
    country TEXT NOT NULL
);

CREATE TABLE orders (
    id INTEGER PRIMARY KEY,
    customer_id INTEGER REFERENCES customers (id), -- NULL for a guest
    placed_on TEXT NOT NULL,
    total_cents INTEGER NOT NULL
);
"""

# The usual way to change a SQLite table. Its text destroys nothing, so only a run on real data shows the loss.
ADD_ORDER_COUNTRY = """\
CREATE TABLE new_orders (
    id INTEGER PRIMARY KEY,
    customer_id INTEGER REFERENCES customers (id),
    placed_on TEXT NOT NULL,
    total_cents INTEGER NOT NULL,
    country TEXT NOT NULL
);
INSERT INTO new_orders (id, customer_id, placed_on, total_cents, country)
SELECT orders.id, customer_id, placed_on, total_cents, country
FROM orders JOIN customers ON customers.id = orders.customer_id;
DROP TABLE orders;
ALTER TABLE new_orders RENAME TO orders;
"""

NEW_ORDER = "INSERT INTO orders (placed_on, total_cents) VALUES ('2026-01-01', 1999)"
ACCIDENT = "DELETE FROM orders"

Rows = dict[str, list[tuple[object, ...]]]


@contextlib.contextmanager
def _transaction(path: Path) -> Iterator[apsw.Connection]:
    try:
        with contextlib.closing(apsw.Connection(str(path), flags=apsw.SQLITE_OPEN_READWRITE)) as connection:
            connection.set_busy_timeout(BUSY_TIMEOUT_MILLISECONDS)  # A backup may be reading the file.
            with connection:
                yield connection
    except apsw.Error as error:
        raise Refused(f"Cannot use the sample database {path}: {error}.", reason="DemoFailed") from error


def fill(path: Path) -> None:
    """Insert the customers and their orders. Every eighth order is a guest's."""
    customers = [(n, f"customer{n}@example.com", _COUNTRIES[n % len(_COUNTRIES)]) for n in range(1, CUSTOMERS + 1)]
    orders = [
        (n, n * 7 % CUSTOMERS + 1 if n % 8 else None, str(date(2025, 1, 1) + timedelta(n // 14)), 499 + n * 37 % 20_000)
        for n in range(1, ORDERS + 1)
    ]
    with _transaction(path) as connection:
        connection.executemany("INSERT INTO customers VALUES (?, ?, ?)", customers)
        connection.executemany("INSERT INTO orders VALUES (?, ?, ?, ?)", orders)


def execute(path: Path, statement: str) -> None:
    with _transaction(path) as connection:
        connection.execute(statement)


def read_rows(path: Path) -> Rows:
    """Return every row by table, read with plain SQL."""
    with _transaction(path) as connection:
        return {
            "customers": list(connection.execute("SELECT * FROM customers ORDER BY id")),
            "orders": list(connection.execute("SELECT * FROM orders ORDER BY id")),
        }
