"""An agent's configuration document."""

from __future__ import annotations

from typing import Any

DOCUMENT: dict[str, Any] = {
    "generation": 3,
    "instances": ["orders-1"],
    "sync": {"mode": "sync", "number": 1, "durability": "required"},
    "database": "app",
    "owner": "app",
}
