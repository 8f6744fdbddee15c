"""What `python -m model.check` runs: the protocol within bounds, and the same with one rule broken.

`defines` are the preprocessor switches of the model named by `file`. A mutant must be caught by its configuration:
a model that lets it pass proves nothing about the rule.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Configuration:
    """A bounded model that must hold. `quick` ones are part of every test run. `limit` is in CPU seconds."""

    name: str
    file: str
    defines: tuple[str, ...]
    what: str
    quick: bool = False
    limit: float = 100.0


@dataclass(frozen=True, slots=True)
class Mutant:
    """`switch` breaks a rule of `configuration`; `defines` are added where its bounds do not fit."""

    name: str
    switch: str
    configuration: str
    rule: str
    defines: tuple[str, ...] = ()
    quick: bool = False
    limit: float = 100.0


PROTOCOL = "protocol.pml"
READS = "reads.pml"
HALVES = "halves.pml"
REPLACE = "replace.pml"

CONFIGURATIONS = (
    Configuration(
        "elections",
        PROTOCOL,
        defines=("WRITES=2", "EPOCHS=3", "CRASHES=0"),
        what="three members, three epochs, two commits",
    ),
    Configuration(
        "crashes",
        PROTOCOL,
        defines=("WRITES=1", "EPOCHS=3", "CRASHES=1"),
        what="a crash or an agent's restart anywhere",
        quick=True,
    ),
    Configuration(
        "crashes-commits", PROTOCOL, defines=("WRITES=2", "EPOCHS=3", "CRASHES=1"), what="the same with a second commit"
    ),
    Configuration(
        "late",
        PROTOCOL,
        defines=("WRITES=1", "EPOCHS=3", "CRASHES=0", "LATE=1"),
        what="a takeover without an answer lands late",
    ),
    Configuration(
        "changes",
        PROTOCOL,
        defines=("WRITES=1", "EPOCHS=2", "CRASHES=0", "CHANGES=1", "KMAX=2"),
        what="remove and raise k",
    ),
    Configuration(
        "changes-crashes",
        PROTOCOL,
        defines=("WRITES=1", "EPOCHS=2", "CRASHES=1", "CHANGES=1", "KMAX=2"),
        what="the same with a crash in the middle, and an election",
    ),
    Configuration(
        "preferred",
        PROTOCOL,
        defines=("WRITES=1", "EPOCHS=2", "CRASHES=0", "CHANGES=1", "PREFERRED"),
        what="remove, and to alone",
    ),
    Configuration(
        "from-alone",
        PROTOCOL,
        defines=("WRITES=1", "EPOCHS=2", "CRASHES=0", "CHANGES=1", "PREFERRED", "START_ALONE"),
        what="return to quorum",
    ),
    Configuration(
        "add",
        PROTOCOL,
        defines=("WRITES=1", "EPOCHS=2", "CRASHES=0", "CHANGES=1", "START_VOTERS=2"),
        what="add a voter",
        quick=True,
    ),
    Configuration(
        "lower",
        PROTOCOL,
        defines=("WRITES=1", "EPOCHS=2", "CRASHES=0", "CHANGES=1", "K0=2", "KMAX=2"),
        what="lower k",
        quick=True,
    ),
    Configuration(
        "late-change",
        PROTOCOL,
        defines=("WRITES=1", "EPOCHS=1", "CRASHES=1", "CHANGES=2", "LATE=1", "KMAX=2"),
        what="two changes; the Lease's half of one lands late; crashes between the steps",
    ),
    Configuration(
        "five",
        PROTOCOL,
        defines=("N=5", "K0=2", "KMAX=2", "WRITES=1", "EPOCHS=1", "CRASHES=0", "CHANGES=1"),
        what="five members, k 2: every row but those of mode alone",
    ),
    Configuration(
        "five-raise",
        PROTOCOL,
        defines=("N=5", "K0=1", "KMAX=2", "WRITES=1", "EPOCHS=1", "CRASHES=0", "CHANGES=1"),
        what="five members: k from 1 to 2, or a voter less",
    ),
    Configuration(
        "volumes",
        PROTOCOL,
        defines=("WRITES=1", "EPOCHS=2", "CRASHES=1", "LOSSES=1"),
        what="a volume lost or cloned: a new incarnation",
        quick=True,
    ),
    Configuration(
        "reverted",
        PROTOCOL,
        defines=("WRITES=1", "EPOCHS=2", "CRASHES=1", "REVERTS=1"),
        what="a voter's volume is rolled back",
        quick=True,
    ),
    Configuration(
        "reverted-failovers",
        PROTOCOL,
        defines=("WRITES=1", "EPOCHS=3", "CRASHES=0", "REVERTS=1"),
        what="the same across two failovers",
    ),
    Configuration(
        "replace",
        PROTOCOL,
        defines=("WRITES=1", "EPOCHS=1", "CRASHES=0", "LOSSES=1", "CHANGES=2"),
        what="a lost voter is removed, its successor added",
    ),
    Configuration(
        "switchover",
        PROTOCOL,
        defines=("WRITES=1", "EPOCHS=3", "CRASHES=0", "SWITCHES=1"),
        what="a switchover completes or aborts",
    ),
    Configuration(
        "switchover-alone",
        PROTOCOL,
        defines=("WRITES=1", "EPOCHS=2", "CRASHES=0", "SWITCHES=1", "CHANGES=2", "PREFERRED", "MODES"),
        what="the new primary continues alone, and the old primary comes back as a voter",
    ),
    Configuration(
        "switchover-lower",
        PROTOCOL,
        defines=("WRITES=1", "EPOCHS=2", "CRASHES=0", "SWITCHES=1", "CHANGES=1", "K0=2", "KMAX=2"),
        what="the new primary lowers k, because the old one is unavailable",
    ),
    Configuration(
        "rollback",
        PROTOCOL,
        defines=("WRITES=1", "EPOCHS=3", "CRASHES=0", "ROLLBACKS=1"),
        what="etcd is restored to before a failover",
        quick=True,
    ),
    Configuration(
        "ends",
        PROTOCOL,
        defines=("LIVENESS", "WRITES=1", "EPOCHS=6", "MAXLEN=6", "CRASHES=1", "DEATHS=1"),
        what="commits resume after a crash or a permanent failure",
        quick=True,
    ),
    Configuration(
        "ends-switchover",
        PROTOCOL,
        defines=("LIVENESS", "WRITES=1", "EPOCHS=7", "MAXLEN=6", "CRASHES=1", "SWITCHES=1"),
        what="a switchover recovers from a crash at any step",
    ),
    Configuration(
        "ends-changes",
        PROTOCOL,
        defines=("LIVENESS", "WRITES=1", "EPOCHS=6", "MAXLEN=6", "CRASHES=1", "CHANGES=1", "KMAX=2"),
        what="no change of the voters stays half done",
    ),
    Configuration(
        "ends-alone",
        PROTOCOL,
        defines=("LIVENESS", "WRITES=1", "EPOCHS=6", "MAXLEN=6", "CRASHES=1", "START_ALONE"),
        what="without voters the primary recovers by itself",
        quick=True,
    ),
    Configuration("reads", READS, defines=(), what="no stale read, with suspension and any mix of silence timeouts"),
    Configuration("halves", HALVES, defines=(), what="voters that have the first part of a record whose primary died"),
    Configuration("replace-data", REPLACE, defines=(), what="a Restore in place; one agent may be of an older version"),
)

MUTANTS = (
    # Elections and voter changes
    Mutant("no stream cut", switch="M_NO_CUT", configuration="elections", rule="I3, S4", quick=True),
    Mutant("quorum one short", switch="M_QUORUM_SHORT", configuration="elections", rule="I2", quick=True),
    Mutant("choice by LSN alone", switch="M_LSN_ONLY", configuration="elections", rule="I4", defines=("WRITES=3",)),
    Mutant("degrade: names first", switch="M_DEGRADE_NAMES_FIRST", configuration="preferred", rule="table: to alone"),
    Mutant(
        "return to quorum: Lease first",
        switch="M_UPGRADE_LEASE_FIRST",
        configuration="from-alone",
        rule="table: to quorum",
    ),
    Mutant(
        "return to quorum: no barrier",
        switch="M_UPGRADE_NO_BARRIER",
        configuration="from-alone",
        rule="table: to quorum, S6",
    ),
    Mutant("remove: Lease first", switch="M_REMOVE_LEASE_FIRST", configuration="changes", rule="table: remove"),
    Mutant("remove: no barrier", switch="M_REMOVE_NO_BARRIER", configuration="changes", rule="table: remove, S6"),
    Mutant("add: names first", switch="M_ADD_NAMES_FIRST", configuration="add", rule="table: add", quick=True),
    Mutant("swap ignores the voters", switch="M_CAS_IGNORES_VOTERS", configuration="add", rule="S9"),
    Mutant("promotion with empty names", switch="M_EMPTY_NAMES", configuration="elections", rule="I5", quick=True),
    Mutant("forgotten promise", switch="M_FORGOTTEN_PROMISE", configuration="crashes", rule="I3", quick=True),
    # Safety and liveness scenarios
    Mutant("S' are those that answered", switch="M_SPRIME_RESPONDERS", configuration="elections", rule="S2"),
    Mutant("incomplete clones count", switch="M_COUNT_INCOMPLETE", configuration="elections", rule="S3"),
    Mutant("view instead of process", switch="M_VIEW_NOT_PROCESS", configuration="elections", rule="S4"),
    Mutant("SHOW instead of flag", switch="M_SHOW_NOT_FLAG", configuration="from-alone", rule="S5"),
    Mutant("one-round barrier", switch="M_ONE_ROUND", configuration="changes", rule="S6"),
    Mutant("no tombstones", switch="M_NO_TOMBSTONES", configuration="elections", rule="S8", quick=True),
    Mutant("canary that waits for voters", switch="M_CANARY_WAITS", configuration="ends", rule="L4"),
    Mutant("self-promise first", switch="M_SELF_PROMISE_FIRST", configuration="ends", rule="L2"),
    Mutant("reclaim without swap", switch="M_RECLAIM_WITHOUT_SWAP", configuration="crashes", rule="L1, S11"),
    # Volumes, switchover, reads, partial records and restores
    Mutant("voters are names, not memories", switch="M_NAMES_NOT_MEMORIES", configuration="volumes", rule="S1"),
    Mutant("a rolled-back voter votes", switch="M_ROLLED_BACK_VOTES", configuration="reverted", rule="I2", quick=True),
    Mutant(
        "voters are compared with the primary",
        switch="M_RECORD_PRIMARY_WAL",
        configuration="reverted",
        rule="decide/ha/stale_volume.py",
    ),
    Mutant("raise k: Lease first", switch="M_RAISE_LEASE_FIRST", configuration="changes", rule="table: raise k"),
    Mutant("lower k: names first", switch="M_LOWER_NAMES_FIRST", configuration="lower", rule="table: lower k"),
    Mutant("slow senders ended after the barrier", switch="M_END_LAST", configuration="five", rule="S6"),
    Mutant("names put back without a renewal", switch="M_NO_RENEWAL", configuration="late-change", rule="S9"),
    Mutant(
        "switchover target lacks the last record",
        switch="M_TARGET_BEHIND",
        configuration="switchover",
        rule="switchover",
    ),
    Mutant("no reclaim", switch="M_NO_RECLAIM", configuration="ends-alone", rule="L1", quick=True),
    Mutant("an older Lease is obeyed", switch="M_ROLLBACK_OBEYED", configuration="rollback", rule="L7"),
    Mutant(
        "an older Lease is void by own knowledge alone",
        switch="M_ROLLBACK_UNASKED",
        configuration="rollback",
        rule="L7",
    ),
    Mutant("gate opens at once", switch="M_GATE_AT_ONCE", configuration="reads", rule="L3", quick=True),
    Mutant("gate ignores voters' grants", switch="M_GATE_WITHOUT_GRANTS", configuration="reads", rule="L3"),
    Mutant("gate ignores renewals", switch="M_GATE_WITHOUT_RENEWAL", configuration="reads", rule="L3"),
    Mutant(
        "deadline from the answer, not the beat", switch="M_DEADLINE_FROM_ANSWER", configuration="reads", rule="T_fence"
    ),
    Mutant("L as short as T_fence", switch="LEASE=2", configuration="reads", rule="L > T_fence + kill"),
    Mutant("resume on an answer of any age", switch="M_RESUME_ON_ANY_ANSWER", configuration="reads", rule="suspension"),
    Mutant("late fence", switch="KILL=2", configuration="reads", rule="L > T_fence + kill"),
    Mutant(
        "gate counts voters with a gap",
        switch="M_GATE_COUNTS_GAPS",
        configuration="halves",
        rule="decide/ha/fork.py",
        quick=True,
    ),
    Mutant("commits count voters with a gap", switch="M_COMMITS_COUNT_GAPS", configuration="halves", rule="names"),
    Mutant("votes count what follows a gap", switch="M_VOTES_COUNT_GAPS", configuration="halves", rule="I4"),
    Mutant(
        "new primary stays in its segment", switch="M_STAYS_IN_SEGMENT", configuration="halves", rule="pass_segment"
    ),
    Mutant(
        "a hold counts at any epoch",
        switch="M_HOLD_AT_ANY_EPOCH",
        configuration="replace-data",
        rule="Restore in place",
    ),
    Mutant("old voters are kept", switch="M_OLD_VOTERS", configuration="replace-data", rule="Restore in place"),
)
