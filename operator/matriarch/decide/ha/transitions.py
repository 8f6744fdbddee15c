"""The protocol's state transitions, in one table for the agent's log, the model, log replay and the manual.

There are two kinds. The Lease changes by compare-and-swap, and `lease_event` either names the transition or rejects it
as illegal. A member changes its promise, its fenced epoch or the role of its PostgreSQL, and `EVENTS` lists the allowed
roles before and after. The agent logs each transition as one line (`render`, `parse`), so that `python -m model.replay`
can check the logs of a run against the table. Pure. The rules are specified in `docs/internals/protocol.md`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, fields
from typing import Literal

from matriarch.decide.ha.lease import LeaseState

Role = Literal["none", "stopped", "starting", "primary", "standby"]
"""The role of a member's PostgreSQL, at its previous log line or now.

An exit of PostgreSQL between two lines is not logged separately. `none` means that the agent has just started.
"""

_RUNS: frozenset[Role] = frozenset(("stopped", "starting", "primary", "standby"))
_ALL: frozenset[Role] = _RUNS | {"none"}


@dataclass(frozen=True, slots=True)
class Event:
    """One row of the table. `model` names the matching actions in model/protocol.pml, and is empty if it has none."""

    name: str
    before: frozenset[Role]
    after: frozenset[Role]
    rule: str
    model: tuple[str, ...] = ()


EVENTS: Mapping[str, Event] = {
    e.name: e
    for e in (
        # Transitions of a member.
        Event(
            "start",
            _ALL,
            _RUNS,
            "The agent starts with the promise and the fence that are stored on its volume.",
            ("agent_restart", "crash"),
        ),
        Event(
            "promise",
            _RUNS,
            _RUNS,
            "The promised epoch increases. It is above the Lease's epoch, or is the primary's own epoch (I3).",
            ("promise",),
        ),
        Event(
            "fence",
            _RUNS,
            frozenset({"stopped"}),
            "The primary fences itself at the epoch that it holds (S11).",
            ("switch_stop",),
        ),
        Event("depose", _RUNS, frozenset({"stopped"}), "Another member holds the Lease.", ("depose",)),
        Event(
            "start-primary",
            _RUNS,
            frozenset({"primary"}),
            "The Lease names this member, which has swapped the Lease since it was last fenced (S11).",
            ("start_primary",),
        ),
        Event(
            "start-standby",
            _RUNS,
            frozenset({"standby"}),
            "The member does not hold the Lease, or is about to be promoted.",
            ("start_standby",),
        ),
        Event(
            "promote",
            frozenset({"stopped", "starting", "standby"}),
            frozenset({"primary"}),
            "The Lease names this member, which has promised no higher epoch (I3).",
            ("promote",),
        ),
        Event(
            "attach",
            _RUNS,
            frozenset({"standby", "starting"}),
            "The standby follows the Lease holder. Outside a replica cluster, it has promised no higher epoch (I3).",
            ("attach", "connect"),
        ),
        Event(
            "attach-source",
            _RUNS,
            frozenset({"standby", "starting"}),
            "The designated primary of a replica cluster follows the source.",
        ),
        # Transitions of the Lease, as a member observes them.
        Event(
            "bootstrap", _RUNS, _RUNS, "Epoch 0 becomes 1, in mode `alone`, or in mode `follow` for a replica cluster."
        ),
        Event(
            "take",
            _RUNS,
            _RUNS,
            "A voter is elected. S' = (S + old holder) - winner, k is unchanged, and a new timeline is claimed (S2, "
            "I6).",
            ("take",),
        ),
        Event(
            "take-async",
            _RUNS,
            _RUNS,
            "A candidate is elected with one promise after the lease expires. The candidates change as in `take`.",
        ),
        Event(
            "take-alone",
            _RUNS,
            _RUNS,
            "With durability `preferred`, a voter is elected and continues without voters (L5).",
        ),
        Event(
            "force",
            _RUNS,
            _RUNS,
            "A user forces any member to take over, in mode `alone`. Writes that only other members had are lost.",
        ),
        Event(
            "inherit",
            _RUNS,
            _RUNS,
            "The switchover target takes the Lease. The voters change as in `take`.",
            ("inherit",),
        ),
        Event(
            "reclaim",
            _RUNS,
            _RUNS,
            "The Lease holder raises the epoch. The voters, k and the timelines are unchanged (L1).",
            ("reclaim",),
        ),
        Event(
            "replace",
            _RUNS,
            _RUNS,
            "A new epoch starts in mode `alone`, on another database system's data from an in-place Restore.",
        ),
        Event("add", _RUNS, _RUNS, "One voter is added, and k is unchanged.", ("want_add", "step_lease")),
        Event("remove", _RUNS, _RUNS, "One voter is removed, and at least k remain.", ("want_remove", "step_lease")),
        Event(
            "raise-k",
            _RUNS,
            _RUNS,
            "k increases, up to the number of voters. The voters are unchanged.",
            ("want_raise", "step_lease"),
        ),
        Event(
            "lower-k",
            _RUNS,
            _RUNS,
            "k decreases, to no less than 1. The voters are unchanged.",
            ("want_lower", "step_lease"),
        ),
        Event(
            "to-quorum",
            _RUNS,
            _RUNS,
            "The Lease enters mode `quorum`, with voters and k.",
            ("want_quorum", "step_lease"),
        ),
        Event("to-alone", _RUNS, _RUNS, "The Lease enters mode `alone`, without voters.", ("want_alone", "step_lease")),
        Event(
            "to-async",
            _RUNS,
            _RUNS,
            "The Lease enters mode `async`. It lists candidates, and commits wait for no replica.",
        ),
        Event(
            "heir",
            _RUNS,
            _RUNS,
            "A voter is named as the switchover target. The voters and k are unchanged.",
            ("switch_name",),
        ),
        Event("history", _RUNS, _RUNS, "The claimed timeline is recorded as existing."),
        Event(
            "claim",
            _RUNS,
            _RUNS,
            "The Lease holder claims a higher timeline, because a crash used up its claim or it started as a standby "
            "from an older copy of the Lease (I6).",
        ),
        # Transitions of a replica cluster's Lease.
        Event("designate", _RUNS, _RUNS, "Another member becomes the designated primary. The timelines are unchanged."),
        Event("line", _RUNS, _RUNS, "The source has moved to another timeline."),
        Event(
            "site-promote",
            _RUNS,
            _RUNS,
            "The Lease holder changes the mode from `follow` to `alone`, and claims a new timeline (I6).",
        ),
        Event(
            "site-demote",
            _RUNS,
            _RUNS,
            "The Lease holder changes the mode to `follow`. There are no voters, and the timelines are unchanged.",
        ),
        Event("other", _RUNS, _RUNS, "Any other change."),
    )
}


class IllegalTransition(ValueError):  # noqa: N818 - named after the finding that it reports
    """No rule allows this transition."""


@dataclass(frozen=True, slots=True)
class LeaseSnapshot:
    """The Lease fields that the protocol's rules refer to. Members are in string form, and empty means no member."""

    epoch: int
    holder: str
    mode: str
    voters: tuple[str, ...]
    k: int
    claimed: int
    lineage: tuple[int, ...]
    heir: str = ""
    system: str = ""
    revision: int = 0
    forced: int = 0  # the epoch of the latest takeover, if it was forced

    @classmethod
    def of(cls, state: LeaseState) -> LeaseSnapshot:
        return cls(
            state.epoch,
            str(state.holder or ""),
            state.mode,
            tuple(sorted(map(str, state.voters))),
            state.k,
            state.claimed,
            tuple(s.timeline for s in state.lineage),
            str(state.switchover_target or ""),
            state.system_identifier,
            state.revision,
            state.loss.epoch if state.loss is not None and state.loss.forced else 0,
        )


def lease_event(before: LeaseSnapshot, after: LeaseSnapshot) -> str:
    """Return the name of the transition between two states of the Lease.

    Raises:
        IllegalTransition: No rule allows the change.
    """
    if after.epoch < before.epoch:
        raise IllegalTransition(f"epoch {before.epoch} goes back to {after.epoch} (I1)")
    if after.claimed < before.claimed:
        raise IllegalTransition(f"the claimed timeline goes back from {before.claimed} to {after.claimed} (I6)")
    if after.mode == "quorum" and not 1 <= after.k <= len(after.voters):
        raise IllegalTransition(f"k = {after.k} is invalid for {len(after.voters)} voters")
    if after.mode == "alone" and (after.voters or after.k):
        raise IllegalTransition("mode alone requires no voters and k = 0")
    if after.mode == "async" and (not after.voters or after.k):
        raise IllegalTransition("mode async requires candidates and k = 0")
    if after.holder and after.holder in after.voters:
        raise IllegalTransition(f"{after.holder} is both the Lease holder and a voter")
    if "follow" in (before.mode, after.mode):
        return _of_replica_cluster(before, after)
    if after.epoch > before.epoch:
        return _of_new_epoch(before, after)
    if before.epoch and after.system != before.system:
        raise IllegalTransition(f"the system changes from {before.system} to {after.system} within an epoch")
    return _of_same_epoch(before, after)


def _of_replica_cluster(before: LeaseSnapshot, after: LeaseSnapshot) -> str:
    """Return the name of a transition into, within or out of mode `follow`."""
    if after.mode == "follow" and (after.voters or after.k or after.heir):
        raise IllegalTransition("a replica cluster has neither voters nor a switchover target")
    if before.epoch == 0:
        if before.mode == after.mode and after.epoch in (0, 1):
            return "bootstrap" if after.epoch else "other"
        raise IllegalTransition(f"epoch 0 of a replica cluster is followed by {after.epoch}, mode {after.mode}")
    timelines = (before.claimed, before.lineage)
    if after.epoch == before.epoch:
        if after.holder != before.holder:
            raise IllegalTransition(f"epoch {after.epoch} has two holders, {before.holder} and {after.holder} (I1)")
        if after.mode != before.mode:
            raise IllegalTransition("a cluster is promoted or demoted within an epoch")
        return "other" if timelines == (after.claimed, after.lineage) else "line"
    if before.mode == after.mode:
        if timelines != (after.claimed, after.lineage):
            raise IllegalTransition("another designated primary changes the timelines")
        return "designate"
    if after.holder != before.holder:
        raise IllegalTransition("the promotion or demotion of a cluster changes its holder")
    if after.mode == "follow":
        if timelines != (after.claimed, after.lineage):
            raise IllegalTransition("a demotion changes the timelines")
        return "site-demote"
    if after.mode != "alone" or after.claimed == before.claimed:
        raise IllegalTransition("a replica cluster is promoted alone, and claims a timeline (I6)")
    return "site-promote"


def _of_new_epoch(before: LeaseSnapshot, after: LeaseSnapshot) -> str:
    if before.epoch == 0:
        if after.epoch == 1 and after.mode == "alone":
            return "bootstrap"
        raise IllegalTransition(f"epoch 0 is followed by {after.epoch}, mode {after.mode}")
    if after.heir:
        raise IllegalTransition("a new epoch has a switchover target")
    if before.system and after.system != before.system:
        if after.mode == "alone":
            return "replace"
        raise IllegalTransition(f"system {after.system} takes the place of {before.system} in mode {after.mode}")
    same_voters = (before.mode, before.voters, before.k) == (after.mode, after.voters, after.k)
    if after.holder == before.holder and after.forced != after.epoch:
        if same_voters and (before.claimed, before.lineage) == (after.claimed, after.lineage):
            return "reclaim"
        raise IllegalTransition("a reclaim changes the voters or the timelines (L1)")
    if after.claimed == before.claimed:
        raise IllegalTransition("a new holder claimed no timeline (I6)")
    if after.forced == after.epoch:
        if after.mode == "alone":
            return "force"
        raise IllegalTransition(f"{after.holder} took over by force in mode {after.mode}")
    inherits = after.holder == before.heir
    if not inherits and (before.mode == "alone" or after.holder not in before.voters):
        raise IllegalTransition(f"{after.holder} was not a voter in epoch {before.epoch}")
    successors = tuple(sorted({*before.voters, before.holder} - {after.holder})) if before.mode != "alone" else ()
    if (after.mode, after.voters, after.k) == (before.mode, successors, before.k):
        return "inherit" if inherits else "take-async" if before.mode == "async" else "take"
    if after.mode == "alone" and before.mode == "quorum" and not inherits:
        return "take-alone"
    raise IllegalTransition("the new voters are not (S + old holder) - winner with the same k (S2)")


def _of_same_epoch(before: LeaseSnapshot, after: LeaseSnapshot) -> str:
    if after.holder != before.holder:
        raise IllegalTransition(f"epoch {after.epoch} has two holders, {before.holder} and {after.holder} (I1)")
    rule = (after.mode, after.voters, after.k)
    if rule != (before.mode, before.voters, before.k):
        if (after.claimed, after.lineage) != (before.claimed, before.lineage) or after.heir:
            raise IllegalTransition("a change of the voters changes something else")
        return _row(before, after)
    if after.claimed != before.claimed:
        return "claim"
    if after.lineage != before.lineage:
        if after.lineage and max(after.lineage) > after.claimed:
            raise IllegalTransition("the history has a timeline that was never claimed (I6)")
        return "history"
    if after.heir != before.heir:
        if after.heir and after.mode != "alone" and after.heir not in after.voters:
            raise IllegalTransition(f"the switchover target {after.heir} is not a voter")
        return "heir"
    return "other"


def _row(before: LeaseSnapshot, after: LeaseSnapshot) -> str:
    """Return the matching row of the protocol's table of voter changes."""
    if before.mode != after.mode:
        return f"to-{after.mode}"
    old = set(before.voters)
    new = set(after.voters)
    if old == new:
        return "raise-k" if after.k > before.k else "lower-k"
    if before.k == after.k and len(old ^ new) == 1:
        return "add" if new > old else "remove"
    raise IllegalTransition("more than one change of the voters at once (I8)")


# --- Log format ----------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class LoggedTransition:
    """One transition as a member logs it. `version` is the Lease's resourceVersion, or 0 if none was read yet.

    Two counters let a reader detect missing lines: the Lease's `revision`, and `count`, which starts at 1 in each agent
    process. A value of 0 means that the counter is not kept.
    """

    member: str
    before: str
    event: str
    after: str
    epoch: int
    holder: str
    mode: str
    voters: tuple[str, ...]
    k: int
    claimed: int
    lineage: tuple[int, ...]
    heir: str
    promised: int
    fenced: int
    version: int
    system: str = ""
    revision: int = 0
    count: int = 0
    forced: int = 0

    @property
    def lease(self) -> LeaseSnapshot:
        return LeaseSnapshot(**{f.name: getattr(self, f.name) for f in fields(LeaseSnapshot)})


_NAMES = {"before": "from", "after": "to"}
_KEYS = tuple(_NAMES.get(f.name, f.name) for f in fields(LoggedTransition))


def render(line: LoggedTransition) -> str:
    """Format a transition as `member=a-1 from=standby event=promise to=standby epoch=3 …`.

    Every key appears once, in field order. `-` stands for an empty value.
    """
    words = []
    for key, field in zip(_KEYS, fields(LoggedTransition), strict=True):
        value = getattr(line, field.name)
        text = ",".join(map(str, value)) if isinstance(value, tuple) else str(value)
        words.append(f"{key}={text or '-'}")
    return " ".join(words)


def parse(text: str) -> LoggedTransition:
    """Parse the output of `render`. Raise ValueError for any other text."""
    values = {}
    words = text.split()
    if len(words) != len(_KEYS):
        raise ValueError(f"{len(words)} words, {len(_KEYS)} expected: {text!r}")
    for word, key in zip(words, _KEYS, strict=True):
        name, equals, value = word.partition("=")
        if name != key or not equals or not value:
            raise ValueError(f"{key}=… expected, not {word!r}")
        values[key] = "" if value == "-" else value

    def several(key: str) -> tuple[str, ...]:
        return tuple(filter(None, values[key].split(",")))

    return LoggedTransition(
        member=values["member"],
        before=values["from"],
        event=values["event"],
        after=values["to"],
        epoch=int(values["epoch"]),
        holder=values["holder"],
        mode=values["mode"],
        voters=several("voters"),
        k=int(values["k"]),
        claimed=int(values["claimed"]),
        lineage=tuple(map(int, several("lineage"))),
        heir=values["heir"],
        promised=int(values["promised"]),
        fenced=int(values["fenced"]),
        version=int(values["version"]),
        system=values["system"],
        revision=int(values["revision"]),
        count=int(values["count"]),
        forced=int(values["forced"]),
    )
