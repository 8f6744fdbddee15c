"""The programs that check GitHub workflows."""

from __future__ import annotations

from dev.toolchain import conda

ACTIONLINT = conda.PinnedPrograms(
    ("actionlint=1.7.12=h8bc977c_0",),
    {"actionlint": "0aab8d3b74827d79766c1516a1d1d21b590565ee2a4f74ef902c7caec4daaeba"},
)
