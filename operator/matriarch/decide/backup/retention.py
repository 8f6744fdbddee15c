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
from matriarch.decide.backup.emptied import RowCount, find_emptyings

MAX_CLOCK_SKEW = timedelta(days=2)
"""A Job waits for at most a day. A larger difference means a wrong clock, by which every backup could look old."""
NOTHING_TO_DELETE = "There is nothing to delete."
MIN_DAYS = 3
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
    row_count: RowCount | None = None
    """None for a physical backup."""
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
    """Keep every backup that finished within this many days. See also MIN_DAYS."""
    count: int | None = None
    """Keep this many of the newest counted backups."""
    daily: int | None = None
    """Keep the newest counted backup of each of this many days that have one.

    `weekly` (ISO 8601 weeks), `monthly` and `yearly` work in the same way. Without `schedule`, they count only logical
    backups.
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
    if strict.frozen is not None or not any(b.failed or not b.opened for b in backups):
        return strict
    lenient = _apply_rules(backups, policy, now)
    # The key may come back, so a backup never expires earlier for being unreadable.
    with_all_keys = _apply_rules([replace(b, opened=b.opened or b.good) for b in backups], policy, now)
    keep = {**with_all_keys.keep, **lenient.keep, **strict.keep}
    delete = tuple(backup for backup in strict.delete if backup not in keep)
    return RetentionPlan(keep, delete, lenient.frozen)


def _apply_rules(backups: Iterable[BackupFact], policy: RetentionPolicy, now: datetime) -> RetentionPlan:
    facts = {b.id: b for b in backups}
    newest_first = sorted(facts.values(), key=lambda b: (b.finished, b.id), reverse=True)
    ours = [b for b in newest_first if policy.schedule is None or b.schedule == policy.schedule]
    good = [b for b in ours if b.good]
    authenticated = [b for b in good if b.opened]
    counted = [b for b in authenticated if b.tables != 0] or authenticated

    if (cause := _freeze_reason(newest_first, ours, counted, facts, policy, now)) is not None:
        return RetentionPlan({b.id: (cause,) for b in newest_first}, (), frozen=cause)

    kept = [
        *_keep_newest(newest_first, counted, policy),
        *_keep_protected(newest_first, good, policy, now),
        *_keep_by_age(ours, counted, policy.days, now),
        *_keep_by_count(ours, counted, policy.count),
        *_keep_doubtful(good, counted, _longest_retention(policy), now),
        *_keep_last_with_data(good, _longest_retention(policy), now),
    ]
    if policy.window is not None:
        kept += _window_base_backups(newest_first, now - policy.window)
    kept += _keep_by_calendar(counted, policy)

    reasons: dict[str, list[str]] = {}
    for backup, reason in kept:
        reasons.setdefault(backup.id, []).append(reason)
    _add_ancestors(reasons, facts)

    expired = [b.id for b in reversed(newest_first) if b.id not in reasons]
    ordered = children_first(expired, {b.id: b.parent for b in newest_first})
    return RetentionPlan({b.id: tuple(reasons[b.id]) for b in newest_first if b.id in reasons}, ordered)


# The backups that a rule keeps, each with the reason. Every rule takes its backups sorted newest first.
_Kept = Iterable[tuple[BackupFact, str]]


def _keep_newest(backups: list[BackupFact], counted: list[BackupFact], policy: RetentionPolicy) -> _Kept:
    yield counted[0], "newest good"
    if policy.store_days is not None:  # this schedule may take only logical backups, or back up an emptied database
        usable = [backup for backup in backups if backup.good and backup.opened and backup.tables != 0]
        physical = [backup for backup in usable if backup.physical]
        for candidates in (usable, physical):
            if candidates:
                yield candidates[0], "newest good of its kind in the store"
    taken_last = max(counted, key=lambda backup: backup.sequence)
    if taken_last.sequence > counted[0].sequence:
        yield taken_last, "taken last, despite its timestamp"


def _keep_protected(backups: list[BackupFact], good: list[BackupFact], policy: RetentionPolicy, now: datetime) -> _Kept:
    """Keep the backups of other schedules, pinned ones, and the newest that a restore has verified."""

    def is_too_old(backup: BackupFact) -> bool:
        return policy.store_days is not None and now - backup.finished > timedelta(days=policy.store_days)

    for backup in backups:
        is_foreign = policy.schedule not in (None, backup.schedule)
        if is_foreign and (backup.schedule in policy.schedules or not is_too_old(backup)):
            yield backup, "not from this schedule"
        if backup.pinned:
            yield backup, "pinned"
    if verified := [backup for backup in good if backup.verified and not is_too_old(backup)]:
        yield verified[0], "newest verified by a restore"


def _keep_by_age(ours: list[BackupFact], counted: list[BackupFact], days: int | None, now: datetime) -> _Kept:
    if days is None:
        return
    for backup in ours:  # a suspect backup is kept just as long, for investigation
        if now - backup.finished <= timedelta(days=days):
            yield backup, f"within {days} days"
    min_days = min(days, MIN_DAYS)
    for backup in list(_newest_of_each(counted, _day).values())[:min_days]:
        if now - backup.finished > timedelta(days=days):
            yield backup, f"from the last {min_days} days with a backup"


def _keep_by_count(ours: list[BackupFact], counted: list[BackupFact], count: int | None) -> _Kept:
    """A damaged backup stays, and so stays reported, until `count` good ones have followed it."""
    if not count:
        return
    for backup in counted[:count]:
        yield backup, f"among the last {count}"
    for backup in ours:
        if not backup.good and (len(counted) < count or backup.finished > counted[count - 1].finished):
            yield backup, f"damaged, and not yet followed by {count} good ones"


def _keep_doubtful(good: list[BackupFact], counted: list[BackupFact], max_age: timedelta, now: datetime) -> _Kept:
    """Keep the good backups that no rule counts, because they are empty or could not be opened."""
    counted_ids = {backup.id for backup in counted}
    for backup in good:
        if backup.id not in counted_ids and now - backup.finished <= max_age:
            yield backup, f"doubtful, and at most {max_age.days} days old"


def _keep_last_with_data(good: list[BackupFact], period: timedelta, now: datetime) -> _Kept:
    by_count = {backup.row_count: backup for backup in good if backup.row_count is not None}
    for emptying in find_emptyings(list(by_count)):
        if now <= emptying.keep_until(period):
            yield by_count[emptying.last_with_data], "last with data"
            # Later backups may have new rows, so the next run finds the step only by this one.
            yield by_count[emptying.first_empty], "first of the emptied database"


def _keep_by_calendar(counted: list[BackupFact], policy: RetentionPolicy) -> _Kept:
    if policy.schedule is None:  # A base backup of a year ago would also keep a year of WAL.
        counted = [backup for backup in counted if not backup.physical]
    for rule, number, period in (
        ("day", policy.daily, _day),
        ("week", policy.weekly, lambda time: f"{time:%G-W%V}"),
        ("month", policy.monthly, lambda time: f"{time:%Y-%m}"),
        ("year", policy.yearly, lambda time: f"{time:%Y}"),
    ):
        for name, backup in list(_newest_of_each(counted, period).items())[: number or 0]:
            yield backup, f"{rule} {name}"


def _add_ancestors(reasons: dict[str, list[str]], facts: dict[str, BackupFact]) -> None:
    """Add the backups on which the kept incremental backups depend."""
    for backup_id in list(reasons):
        child = facts[backup_id]
        while child.parent is not None:
            parent = facts[child.parent]
            is_kept = parent.id in reasons
            reasons.setdefault(parent.id, []).append(f"{child.id} needs it")
            if is_kept:  # this loop has handled, or will handle, the parent's own chain
                break
            child = parent


def _longest_retention(policy: RetentionPolicy) -> timedelta:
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


def _window_base_backups(newest_first: list[BackupFact], since: datetime) -> list[tuple[BackupFact, str]]:
    """Return the base backups that the recovery window needs, each with its reason.

    These are the newest good physical backup from before the window, and the oldest one within it, which will replace
    it. If the other rules reach back less far than the window, no backup would otherwise grow old enough, and the first
    base backup and all WAL since would be kept forever.

    While no authenticated backup predates the window, earlier backups under another key are kept too. After a key
    change one of them is the real start of the window, and which one is not known here.
    """
    bases = [backup for backup in newest_first if backup.good and backup.physical]
    authenticated = [backup for backup in bases if backup.opened]
    before = [backup for backup in authenticated if backup.finished <= since]
    within = [backup for backup in authenticated if backup.finished > since]
    needed = []
    if before:
        needed.append((before[0], "start of the recovery window"))
        if within:
            needed.append((within[-1], "next start of the recovery window"))
        return needed
    if within:
        needed.append((within[-1], "start of the recovery window"))
    under_other_keys = [backup for backup in bases if not backup.opened and backup.finished <= since]
    return needed + [(backup, "possible start of the recovery window") for backup in under_other_keys]


def _freeze_reason(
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
        return "No good backup exists, so nothing is deleted." if ours else NOTHING_TO_DELETE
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
    if policy.asked is not None and now - policy.asked > MAX_CLOCK_SKEW:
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
    newest: dict[str, BackupFact] = {}
    for b in newest_first:
        newest.setdefault(period(b.finished), b)
    return newest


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
    deleted = set(plan.delete)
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
        recall=tuple(sorted(set(announced) - deleted)),
        announce=tuple(b for b in waiting if b not in announced),
        delete=tuple(delete),
        waiting=waiting,
    )
