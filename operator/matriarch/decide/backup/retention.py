"""Decide which backups to keep, and when the others are deleted. Pure.

Retention computes what to keep and why, and the rest expires. A forgotten, misread or empty rule can therefore only
keep too much.

An expiring backup is announced first and deleted after a grace period, in which a mistyped rule can be noticed. Until
then the backup is intact, and a rule that keeps it again, or a pin, withdraws the announcement. The caller applies an
Expiry in the order of its fields, so a crash in between deletes nothing that was not announced for long enough.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from matriarch.decide.backup.chain import children_first

CLOCKS_APART = timedelta(days=2)
"""A Job waits for at most a day. A larger difference means a wrong clock, by which every backup could look old."""
DAYS_AT_LEAST = 3
"""The `days` rule keeps the newest good backup of this many days that have one, however old they are.

Otherwise, the first success after a month without backups would delete all earlier ones, and a monthly schedule would
keep only one. With a value of two, the following night's backup would do the same. The number never exceeds `days`, so
a nightly schedule keeps nothing extra.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupFact:
    """One complete backup, as its manifest describes it."""

    id: str
    finished: datetime
    """In UTC. Taken from the manifest, never from the store's listing."""
    good: bool
    """Whether its data exists at full size, and no key shows its manifest to be forged."""
    failed: bool = False
    """Whether it, or a backup that it depends on, failed a verification, a drill or a restore."""
    opened: bool = True
    """Whether an available key authenticates it.

    False if it uses another key, or is unencrypted although the store has a key. It may then be the last backup before
    a key change, or have been put there by a third party.
    """
    tables: int | None = None
    """The number of tables in a logical backup."""
    schedule: str | None = None
    """The BackupSchedule that made it. None for a manual backup, or a safety backup before an in-place restore."""
    verified: bool = False
    """Whether it has been restored successfully."""
    pinned: bool = False
    parent: str | None = None
    """The backup that an incremental backup depends on."""
    physical: bool = False
    """Whether WAL can be replayed onto it."""
    sequence: int = 0
    """Numbers the store's backups in order of completion, independently of any clock."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RetentionPolicy:
    """The retention rules. A rule that is None keeps nothing by itself. Times are in UTC."""

    days: int | None = None
    """Keep every backup that finished within this many days. See also DAYS_AT_LEAST."""
    count: int | None = None
    """Keep this many of the newest counted backups."""
    daily: int | None = None
    """Keep the newest counted backup of each of this many days that have one.

    `weekly` (ISO 8601 weeks), `monthly` and `yearly` work in the same way.
    """
    weekly: int | None = None
    monthly: int | None = None
    yearly: int | None = None
    schedule: str | None = None
    """Only this schedule's backups are counted and may be deleted. If None, the policy covers all backups."""
    store_days: int | None = None
    """If set, backups that none of `schedules` made expire at this age, and so does the newest verified one."""
    schedules: tuple[str, ...] = ()
    window: timedelta | None = None
    """How far back point-in-time recovery must reach.

    The base backup for the start of the window is kept, whichever schedule made it, and so is the one that will replace
    it.
    """
    asked: datetime | None = None
    """When this run was requested, by a different clock from that of `now`. None if unknown."""


@dataclass(frozen=True, slots=True)
class RetentionPlan:
    """The backups to keep and to delete.

    `keep` maps each kept ID to its reasons, in the order of the rules. `delete` lists the rest, oldest first but with
    incremental backups before their parents, so that every backup still has its parent after any prefix is deleted.
    """

    keep: Mapping[str, tuple[str, ...]]
    delete: tuple[str, ...]
    frozen: str | None = None
    """A sentence that explains why nothing may be deleted now."""


def plan_retention(backups: Iterable[BackupFact], policy: RetentionPolicy, now: datetime) -> RetentionPlan:
    """Decide which backups to keep at `now`.

    The rules count only good backups that an available key authenticates and that are not of an emptied database. Other
    backups never displace these, however many there are. Nor are they displaced themselves: a doubtful backup is kept
    for as long as the rules reach back.

    Nothing is deleted if no backup of the policy counts, the newest one is not good, no rule is set, an incremental
    backup's parent is unknown, or a backup is dated in the future. Each of these indicates a problem that deleting
    cannot fix (the failure class of pgbackrest#680 and wal-g#230).

    A failed check may be mistaken, so it only ever keeps more: a backup is deleted only if it expires both with and
    without the failed backups counting as good.
    """
    backups = list(backups)
    strict = _apply_rules([replace(b, good=b.good and not b.failed) for b in backups], policy, now)
    if strict.frozen is not None or not any(b.failed for b in backups):
        return strict
    lenient = _apply_rules(backups, policy, now)
    delete = tuple(backup for backup in strict.delete if backup not in lenient.keep)
    return RetentionPlan({**lenient.keep, **strict.keep}, delete, lenient.frozen)


def _apply_rules(backups: Iterable[BackupFact], policy: RetentionPolicy, now: datetime) -> RetentionPlan:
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

    def is_too_old(backup: BackupFact) -> bool:
        return policy.store_days is not None and now - backup.finished > timedelta(days=policy.store_days)

    keep(counted[0], "newest good")
    if policy.store_days is not None:  # this schedule may take only logical backups, or back up an emptied database
        usable = [b for b in newest_first if b.good and b.opened and b.tables != 0]
        for b in [*usable[:1], *[b for b in usable if b.physical][:1]]:
            keep(b, "newest good of its kind in the store")
    if (last_made := max(counted, key=lambda b: b.sequence)).sequence > counted[0].sequence:
        keep(last_made, "taken last, despite its timestamp")
    for b in newest_first:
        if policy.schedule not in (None, b.schedule) and (b.schedule in policy.schedules or not is_too_old(b)):
            keep(b, "not from this schedule")
        if b.pinned:
            keep(b, "pinned")
    if newest_verified := next((b for b in good if b.verified and not is_too_old(b)), None):
        keep(newest_verified, "newest verified by a restore")
    if policy.days is not None:
        for b in ours:  # a suspect backup is kept just as long, for investigation
            if now - b.finished <= timedelta(days=policy.days):
                keep(b, f"within {policy.days} days")
        last = min(policy.days, DAYS_AT_LEAST)
        for b in list(_newest_of_each(counted, _day).values())[:last]:
            if now - b.finished > timedelta(days=policy.days):
                keep(b, f"from the last {last} days with a backup")
    for b in counted[: policy.count or 0]:
        keep(b, f"among the last {policy.count}")
    reach = _reach(policy)
    sure = {b.id for b in counted}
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
            if already:  # this loop has handled, or will handle, the parent's own chain
                break
            child = parent

    gone = [b.id for b in reversed(newest_first) if b.id not in reasons]
    ordered = children_first(gone, {b.id: b.parent for b in newest_first})
    return RetentionPlan({b.id: tuple(reasons[b.id]) for b in newest_first if b.id in reasons}, ordered)


def _reach(policy: RetentionPolicy) -> timedelta:
    """Return how far back the longest rule reaches. For `count` that depends on the backups, so a month is assumed."""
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
    """Return the base backups that the recovery window needs, each with its reason.

    These are the newest good physical backup from before the window, and the oldest one within it, which will replace
    it. If the other rules reach back less far than the window, no backup would otherwise grow old enough, and the first
    base backup and all WAL since would be kept forever.

    While no authenticated backup predates the window, earlier backups under another key are kept too. After a key
    change one of them is the real start of the window, and which one is not known here.
    """
    bases = [b for b in newest_first if b.good and b.physical]
    opened = [b for b in bases if b.opened]
    if (base := next((b for b in opened if b.finished <= since), None)) is not None:
        within = [b for b in opened if b.finished > since]
        return [
            (base, "start of the recovery window"),
            *((b, "next start of the recovery window") for b in within[-1:]),
        ]
    others = [(b, "possible start of the recovery window") for b in bases if not b.opened and b.finished <= since]
    return [*((b, "start of the recovery window") for b in opened[-1:]), *others]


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
        return "No retention rule is set, so every backup is kept."
    if not counted and any(b.good for b in ours):
        return "No backup can be decrypted with the available key, so nothing is deleted."
    if not counted:
        return "No good backup exists, so nothing is deleted." if ours else "There is nothing to delete."
    newest = next(b for b in ours if b.opened)
    if not newest.good:
        return (
            f"The newest backup, {newest.id}, is suspect or incomplete, or failed a check, and later ones may too: "
            "nothing is deleted until there is a good one."
        )
    for b in newest_first:
        if b.parent is not None and b.parent not in facts:
            return (
                f"{b.id} cannot be restored because it needs {b.parent}, which is not in the store: delete "
                f"{b.id} manually. Until then nothing is deleted."
            )
    if policy.asked is not None and now - policy.asked > CLOCKS_APART:
        return (
            f"The store's clock shows {now:%Y-%m-%d}, but the operator requested this run on "
            f"{policy.asked:%Y-%m-%d}: correct the clocks of the nodes. Nothing is deleted."
        )
    if newest_first[0].finished - now > timedelta(hours=1):
        return (
            f"{newest_first[0].id} is dated in the future, {newest_first[0].finished:%Y-%m-%d}: correct the "
            "clocks of the nodes, and delete that backup once another has been taken. Until then nothing is "
            "deleted."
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
    """The backup IDs to act on in one retention run."""

    recall: tuple[str, ...] = ()
    """Announcements to withdraw, because a rule keeps the backup again, it is gone, or this is a dry run."""
    announce: tuple[str, ...] = ()
    delete: tuple[str, ...] = ()
    """Backups to delete now, incremental ones before their parents."""
    waiting: Mapping[str, datetime]
    """Backups to delete later, each with the earliest time. In a dry run, those that would be announced now."""


def plan_expiry(
    plan: RetentionPlan,
    announced: Mapping[str, datetime],
    parents: Mapping[str, str | None],
    grace: timedelta,
    now: datetime,
    *,
    dry_run: bool = False,
) -> Expiry:
    """Decide which expiring backups to announce, withdraw or delete now. Nothing changes while the plan is frozen.

    `announced` maps each ID to the time of its announcement. Those times and `now` are by the store's clock.
    """
    if plan.frozen is not None:
        return Expiry(waiting={})
    going = set(plan.delete)
    if dry_run:
        return Expiry(recall=tuple(sorted(announced)), waiting=dict.fromkeys(plan.delete, now + grace))
    delete = []
    waiting = dict[str, datetime]()
    needed = set[str]()
    for backup in plan.delete:  # incremental backups come first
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
