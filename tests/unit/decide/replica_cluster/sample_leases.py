"""Facts for the rules of a replica cluster."""

from __future__ import annotations

from dataclasses import replace

from matriarch.decide.ha.member import Member
from matriarch.decide.replica_cluster.following import bootstrapped, initial
from matriarch.postgres.timeline import Switch, WalPosition

A, B, C = (Member(f"dr-{i}", f"{i}" * 12) for i in (1, 2, 3))
LINE = (Switch(2, 1, 100),)
FOLLOWS = replace(bootstrapped(initial("dr-1"), A, "7", LINE, "n"), epoch=5)
HERE = WalPosition(2, 620)
