"""The guards for PostgreSQL. `step.py` runs the others around each statement.

A migration holds its locks until the commit, so the guards read only what it touches meanwhile. Their queries reach
the catalog through its indexes. `= ANY (ARRAY(...))` and `OFFSET 0` keep the planner from scanning it instead.
Recursion happens in the client, because the estimates of recursive queries are high enough to start the JIT compiler.
"""
