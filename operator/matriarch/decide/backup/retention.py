"""Decide which backups to keep, and when the others are deleted. Pure.

Retention computes what to keep and why, and the rest expires. A forgotten, misread or empty rule can therefore only
keep too much.

An expiring backup is announced first and deleted after a grace period, in which a mistyped rule can be noticed. Until
then the backup is intact, and a rule that keeps it again, or a pin, withdraws the announcement. The caller applies an
Expiry in the order of its fields, so a crash in between deletes nothing that was not announced for long enough.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta

from matriarch.decide.backup.chain import children_first

CLOCKS_APART = timedelta(days=2)
"""A Job waits for a day at most; whoever finds it later than this has a wrong clock, by which every backup is old."""
DAYS_AT_LEAST = 3
"""`days` keeps the newest good backup of so many days that have one, however old: after a month without backups the
first success would otherwise delete all from before it, and a monthly schedule would have one. With two the next night
would do it. Never more than `days` says, so that a nightly schedule holds what it would hold without."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupFact:
    """One complete backup, as its manifest describes it."""

    id: str
    finished: datetime
    """UTC, from the manifest, never from the store's listing."""
    good: bool
    """Its data is there in full size, and no key says that its manifest is forged."""
    opened: bool = True
    """A key here says that it is ours. False: it is of another key, or in the clear where there is a key; it may be the
    last one from before a change of keys, or have been put there by anybody."""
    tables: int | None = None
    """Of a logical one."""
    schedule: str | None = None
    """The BackupSchedule that made it; None: by hand, or before an in-place restore."""
    verified: bool = False
    """A restore has proven it."""
    pinned: bool = False
    parent: str | None = None
    """An incremental needs its parent."""
    physical: bool = False
    """WAL can be replayed onto it."""
    sequence: int = 0
    """Counts the backups of the store in the order in which they were completed, whatever the clocks said."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RetentionPolicy:
    """How much to keep. A rule that is None keeps nothing by itself; times are in UTC."""

    days: int | None = None
    """Everything that finished within so many days, and see DAYS_AT_LEAST."""
    count: int | None = None
    """The newest that count."""
    daily: int | None = None
    """The newest of each of so many days in which one counts; the next three likewise, weeks by ISO 8601."""
    weekly: int | None = None
    monthly: int | None = None
    yearly: int | None = None
    schedule: str | None = None
    """Only this schedule's backups are counted and may go; all others stay. None: all are this policy's."""
    window: timedelta | None = None
    """How far back any moment is to be reachable by replaying WAL: the backup to begin with stays, whosever it is, and
    the one that takes its place."""
    asked: datetime | None = None
    """When this was asked for, by another clock than that of `now`; None: nobody knows."""


@dataclass(frozen=True, slots=True)
class RetentionPlan:
    """`keep` maps each kept id to its reasons, in the order of the rules; `delete` is the rest, oldest first, but
    increments before what they build on: after any beginning of it every backup has its parent."""

    keep: Mapping[str, tuple[str, ...]]
    delete: tuple[str, ...]
    frozen: str | None = None
    """Why nothing may be deleted now, as a sentence."""


def plan_retention(backups: Iterable[BackupFact], policy: RetentionPolicy, now: datetime) -> RetentionPlan:
    """Decide which backups stay at `now`.

    The rules count good backups that a key here opens and that were not made of an emptied database: others, however
    many, push none of these out. Nor do these push out others: a doubtful one stays for as long as the rules reach.

    Deletes nothing while no backup of the policy counts, while its newest is not good, while no rule is set, while an
    incremental's parent is unknown, or while a backup claims to come from the future: something is wrong then that
    deleting cannot mend (the failure class of pgbackrest#680 and wal-g#230).
    """
    facts = {b.id: b for b in backups}
    newest_first = sorted(facts.values(), key=lambda b: (b.finished, b.id), reverse=True)
    ours = [b for b in newest_first if policy.schedule is None or b.schedule == policy.schedule]
    good = [b for b in ours if b.good]
    known = [b for b in good if b.opened]
    counted = [b for b in known if b.tables != 0] or known

    if (why := _frozen(newest_first, ours, counted, facts, policy, now)) is not None:
        return RetentionPlan({b.id: (why,) for b in newest_first}, (), frozen=why)

    reasons: dict[str, list[str]] = {}

    def keep(backup: BackupFact, why: str) -> None:
        reasons.setdefault(backup.id, []).append(why)

    keep(counted[0], "newest good")
    if (last_made := max(counted, key=lambda b: b.sequence)).sequence > counted[0].sequence:
        keep(last_made, "made last, though a clock says otherwise")
    for b in newest_first:
        if policy.schedule is not None and b.schedule != policy.schedule:
            keep(b, "not of this schedule")
        if b.pinned:
            keep(b, "pinned")
    if newest_verified := next((b for b in good if b.verified), None):
        keep(newest_verified, "newest proven by a restore")
    if policy.days is not None:
        for b in ours:  # a suspect one stays for as long, to be looked into
            if now - b.finished <= timedelta(days=policy.days):
                keep(b, f"within {policy.days} days")
        last = min(policy.days, DAYS_AT_LEAST)
        for b in list(_newest_of_each(counted, _day).values())[:last]:
            if now - b.finished > timedelta(days=policy.days):
                keep(b, f"of the last {last} days with a backup")
    for b in counted[: policy.count or 0]:
        keep(b, f"among the last {policy.count}")
    reach, sure = _reach(policy), {b.id for b in counted}
    for b in good:
        if b.id not in sure and now - b.finished <= reach:
            keep(b, f"doubtful, and at most {reach.days} days old")
    if policy.window is not None:
        for b, why in _begin_of_window(newest_first, now - policy.window):
            keep(b, why)
    for rule, number, period in (
        ("day", policy.daily, _day),
        ("week", policy.weekly, lambda d: "{}-W{:02}".format(*d.isocalendar()[:2])),
        ("month", policy.monthly, lambda d: f"{d:%Y-%m}"),
        ("year", policy.yearly, lambda d: f"{d:%Y}"),
    ):
        for name, b in list(_newest_of_each(counted, period).items())[: number or 0]:
            keep(b, f"{rule} {name}")
    for kept in list(reasons):
        child = facts[kept]
        while child.parent is not None:
            parent = facts[child.parent]
            already = parent.id in reasons
            keep(parent, f"{child.id} needs it")
            if already:  # and so its own chain is, or will be: it is one of those gone through here
                break
            child = parent

    gone = [b.id for b in reversed(newest_first) if b.id not in reasons]
    ordered = children_first(gone, {b.id: b.parent for b in newest_first})
    return RetentionPlan({b.id: tuple(reasons[b.id]) for b in newest_first if b.id in reasons}, ordered)


def _reach(policy: RetentionPolicy) -> timedelta:
    """The longest that a rule looks back; how far a count does depends on backups, so it is taken for a month."""
    days = (
        policy.days or 0,
        0 if policy.count is None else 30,
        policy.daily or 0,
        (policy.weekly or 0) * 7,
        (policy.monthly or 0) * 31,
        (policy.yearly or 0) * 366,
    )
    return max(timedelta(days=max(days)), policy.window or timedelta())


def _begin_of_window(newest_first: list[BackupFact], since: datetime) -> list[tuple[BackupFact, str]]:
    """The newest good physical one from before the window, and the oldest in it: it becomes that. Where the other rules
    reach less far than the window, none would grow old enough otherwise, and the begin and all WAL since then would
    stay for ever.

    As long as there is none from before, those of another key from before it stay too: after a change of keys one of
    them is the real begin, and which one is not known here.
    """
    bases = [b for b in newest_first if b.good and b.physical]
    opened = [b for b in bases if b.opened]
    if (base := next((b for b in opened if b.finished <= since), None)) is not None:
        within = [b for b in opened if b.finished > since]
        return [
            (base, "begin of the recovery window"),
            *((b, "next begin of the recovery window") for b in within[-1:]),
        ]
    others = [(b, "maybe the begin of the recovery window") for b in bases if not b.opened and b.finished <= since]
    return [*((b, "begin of the recovery window") for b in opened[-1:]), *others]


def _frozen(
    newest_first: list[BackupFact],
    ours: list[BackupFact],
    counted: list[BackupFact],
    facts: Mapping[str, BackupFact],
    policy: RetentionPolicy,
    now: datetime,
) -> str | None:
    periods = (policy.daily, policy.weekly, policy.monthly, policy.yearly)
    if all(rule is None for rule in (policy.days, policy.count, *periods)):
        return "No retention rule is set, so every backup stays."
    if not counted and any(b.good for b in ours):
        return "No backup opens with the key that is here, so nothing is deleted."
    if not counted:
        return "No good backup exists, so nothing is deleted." if ours else "There is nothing to delete."
    newest = next(b for b in ours if b.opened)
    if not newest.good:
        return (
            f"The newest backup, {newest.id}, is suspect or not whole, which may be true of those that follow, too: "
            "nothing is deleted until there is a good one."
        )
    for b in newest_first:
        if b.parent is not None and b.parent not in facts:
            return (
                f"{b.id} needs {b.parent}, which is not in the store, so it can't be restored: delete {b.id} by hand. "
                "Until then nothing is deleted."
            )
    if policy.asked is not None and now - policy.asked > CLOCKS_APART:
        return (
            f"The store's clock says {now:%Y-%m-%d}, and the operator asked for this on {policy.asked:%Y-%m-%d}: set "
            "the clocks of the nodes right. Nothing is deleted."
        )
    if newest_first[0].finished - now > timedelta(hours=1):
        return (
            f"{newest_first[0].id} claims to come from the future, {newest_first[0].finished:%Y-%m-%d}: set the clocks"
            " of the nodes right, and delete that backup when there is a newer one. Until then nothing is deleted."
        )
    return None


def _day(time: datetime) -> str:
    return f"{time:%Y-%m-%d}"


def _newest_of_each(newest_first: list[BackupFact], period: Callable[[datetime], str]) -> dict[str, BackupFact]:
    found: dict[str, BackupFact] = {}
    for b in newest_first:
        found.setdefault(period(b.finished), b)
    return found


@dataclass(frozen=True, slots=True, kw_only=True)
class Expiry:
    """Ids of backups."""

    recall: tuple[str, ...] = ()
    """Announcements to take back: a rule keeps them again, they are gone, or the run is dry."""
    announce: tuple[str, ...] = ()
    delete: tuple[str, ...] = ()
    """Increments before what they build on."""
    waiting: Mapping[str, datetime]
    """What goes later → from when on it may; in a dry run: what would be announced now."""


def plan_expiry(
    plan: RetentionPlan,
    announced: Mapping[str, datetime],
    parents: Mapping[str, str | None],
    grace: timedelta,
    now: datetime,
    *,
    dry_run: bool = False,
) -> Expiry:
    """`announced`: id → since when, by the store's clock, as `now` is. While the plan is frozen nothing changes."""
    if plan.frozen is not None:
        return Expiry(waiting={})
    going = set(plan.delete)
    if dry_run:
        return Expiry(recall=tuple(sorted(announced)), waiting=dict.fromkeys(plan.delete, now + grace))
    delete, waiting, needed = [], dict[str, datetime](), set[str]()
    for backup in plan.delete:  # increments first
        after = announced.get(backup, now) + grace
        if after > now or backup in needed:
            waiting[backup] = max(after, now)
            if (parent := parents.get(backup)) is not None:
                needed.add(parent)
        else:
            delete.append(backup)
    return Expiry(
        recall=tuple(sorted(set(announced) - going)),
        announce=tuple(b for b in waiting if b not in announced),
        delete=tuple(delete),
        waiting=waiting,
    )
