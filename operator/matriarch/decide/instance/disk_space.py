"""Decide how an instance handles a full volume: how much space it reserves, and when it stops writes.

PostgreSQL crashes when it cannot write a WAL record, and needs some free space to start again. A ballast file next to
the data reserves that space, and is deleted as a last resort. Before that, the primary switches over to a replica with
free space, or stops accepting writes, because a volume can be expanded in place after an orderly stop. Statements that
write regardless are ended by PostgreSQL itself (`images/postgres/matriarch_space.c`). Pure; all sizes are in bytes.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Literal

from matriarch.common.backoff import backoff
from matriarch.postgres.lsn import SEGMENT_SIZE

MB = 1 << 20
GB = 1 << 30

MAX_FILL_RATE = 4 * GB
"""The fastest rate at which a volume can fill, in bytes per second. It is the speed of writes to the page cache."""

STARTUP_RESERVE_BYTES = 2 * SEGMENT_SIZE
"""The free space that a start of PostgreSQL and its checkpoint need."""

LOAD_GRACE = 30.0
"""Seconds for which a standby that is short of space does not recreate a ballast that it released for a bulk load."""

State = Literal["ok", "low", "full"]


@dataclass(frozen=True, slots=True)
class Space:
    """The last observed usage of the volume.

    `total_bytes` is 0 before the first poll. `free_bytes` excludes the ballast. Both describe the file system,
    even if the volume is only a directory on it, because PostgreSQL crashes only when that is full.
    """

    total_bytes: int = 0
    free_bytes: int = 0
    ballast_bytes: int = 0
    state: State = "ok"
    writes_stopped: bool = False
    claim_bytes: int = 0  # the PVC's size if the volume is a directory, otherwise 0
    directory_bytes: int | None = None  # the size of that directory's files, once it is known

    @property
    def used_bytes(self) -> int:
        """The space that the instance uses, without the ballast."""
        used = self.total_bytes - self.free_bytes if self.directory_bytes is None else self.directory_bytes
        return max(0, used - self.ballast_bytes)

    @property
    def size_bytes(self) -> int:
        """The size from which the WAL limits are derived.

        A directory can outgrow its PVC, and limits that are far too low would invalidate replication slots. The size
        then doubles, so that the settings rarely change.
        """
        size = self.claim_bytes or self.total_bytes
        while 0 < size < self.used_bytes:
            size *= 2
        return min(size, self.total_bytes)

    @property
    def desired_ballast(self) -> int:
        return ballast(min(self.claim_bytes or self.total_bytes, self.total_bytes))

    @property
    def reserved_bytes(self) -> int:
        """The free space, with the ballast, that no writing statement may use.

        Writes stop a little earlier, so the status explains a refusal, and a session that overrides the read-only
        default can still make small changes.
        """
        return self.desired_ballast + full_below(self.total_bytes) * 3 // 4 if self.total_bytes else 0


def ballast(total: int) -> int:
    """Return the ballast size: 5% of the volume, at most 512 MiB.

    The minimum is two WAL segments, which a start and its checkpoint need.
    """
    return min(max(total // 20, 2 * SEGMENT_SIZE), 512 * MB)


def full_below(total: int) -> int:
    """Return the free space below which writes stop. A checkpoint and the WAL in flight still fit into it."""
    return min(max(total // 50, 2 * SEGMENT_SIZE), 2 * GB)


def enough_above(total: int) -> int:
    """Return the free space at which writes resume. It is twice the stop threshold, to prevent flapping."""
    return 2 * full_below(total)


def update_space(before: Space, total: int, free: int, ballast_bytes: int) -> Space:
    """Return the state of the volume after a poll.

    Space freed by deleting the ballast is reserved for starting PostgreSQL. It never counts as free space for
    writes, even if PostgreSQL or an earlier agent released it.
    """
    state: State = "ok"
    if free < full_below(total):
        state = "full"
    elif free < enough_above(total):
        state = "low"
    now = replace(before, total_bytes=total, free_bytes=free, ballast_bytes=ballast_bytes, state=state)
    released = max(0, now.desired_ballast - ballast_bytes)
    # PostgreSQL releases the ballast when a statement reaches the reserve. By the next poll, some space may be back
    # from the statement's temporary files or the file system's preallocation.
    was_full = before.writes_stopped or (before.ballast_bytes > 0 and ballast_bytes == 0)
    needed = enough_above(total) if was_full else full_below(total)
    return replace(now, writes_stopped=free - released < needed)


def should_drop_old_wal(former: int, total: int) -> bool:
    """Return whether `former` WAL segments of old timelines take up too much space.

    Each change of primary leaves behind the segment in which it happened, and PostgreSQL removes segments by number
    only, regardless of timeline. With few writes, each failover in a series adds a segment that stays as long as that
    segment number is in use.
    """
    return former * SEGMENT_SIZE > max(total // 16, 3 * SEGMENT_SIZE)


def poll_interval(space: Space) -> float:
    """Return the seconds until the next poll. A bulk load can use up the remaining space in one second."""
    spare = space.free_bytes - 2 * enough_above(space.total_bytes)
    return min(max(spare / MAX_FILL_RATE, 1.0), 2.0) if spare >= 0 else 0.2


def should_release_ballast(space: Space, *, ended: bool, leads: bool) -> bool:
    """Return whether to delete the ballast, because PostgreSQL crashed and must restart or a primary is about to crash.

    For a running standby, see `standby_needs_ballast`.
    """
    if not space.ballast_bytes or not space.total_bytes:
        return False
    return space.state == "full" and (ended or (leads and space.free_bytes < SEGMENT_SIZE))


def is_running_out(before: Space, now: Space) -> bool:
    """Return whether the volume is full, or is low and would be full by the next poll at the rate since the last."""
    growth = max(0, now.used_bytes - before.used_bytes) if before.total_bytes else 0
    return now.state != "ok" and now.free_bytes - growth < full_below(now.total_bytes)


def standby_needs_ballast(primary: Space) -> bool:
    """Return whether a standby that is running out of space should release its ballast, given the primary's volume.

    A standby removes WAL later than its primary, so it fills first under a bulk load. It crashes if it cannot replay
    what it has received, and it must receive the whole load before it can confirm a DROP. If the primary is far from
    full, the ballast would not last until writes stop, so it is kept for a restart.
    """
    nearly_full = min(primary.total_bytes // 4, enough_above(primary.total_bytes) + GB)
    return primary.writes_stopped or primary.free_bytes < nearly_full


def load_may_continue(space: Space, released_for: float) -> bool:
    """Return whether a standby must do without the ballast that it released for a load `released_for` seconds ago.

    Each restartpoint frees WAL for a moment, and the load needs that space again before the next one.
    """
    return released_for < LOAD_GRACE and space.free_bytes - space.desired_ballast < _short_below(space.total_bytes)


def should_remove_wal_early(space: Space) -> bool:
    """Return whether a standby is so short of space that it should remove old WAL as soon as it can."""
    return space.total_bytes > 0 and space.free_bytes < _short_below(space.total_bytes)


def _short_below(total: int) -> int:
    return min(total // 4, 3 * enough_above(total))


def pause_between_checkpoints(attempts: int, *, is_primary: bool) -> float:
    """Return the seconds until the next attempt to remove the same archived WAL.

    Some of it always stays, for `wal_keep_size`. Each checkpoint of a primary writes WAL, so those become rare.
    A standby's attempt writes nothing, and may succeed as soon as the primary's next checkpoint has arrived.
    """
    return backoff(attempts, 2.0, 300.0) if is_primary else 2.0


def can_promote(space: Space) -> bool:
    """Return whether the first segment of a new timeline fits. PostgreSQL exits if it does not."""
    return not space.total_bytes or space.free_bytes + space.ballast_bytes > SEGMENT_SIZE


def should_stop_autovacuum(space: Space) -> bool:
    """Return whether autovacuum's WAL is about to take the space that queries need.

    Vacuuming a rolled-back load frees space in the end, but first writes about as much WAL as the load did. Queries
    are restricted within `STARTUP_RESERVE_BYTES`, so it stops two segments earlier, or one if the reserve is small.
    """
    margin = space.reserved_bytes - STARTUP_RESERVE_BYTES - SEGMENT_SIZE
    margin = min(max(margin, SEGMENT_SIZE), 2 * SEGMENT_SIZE)
    return space.writes_stopped and space.free_bytes + space.ballast_bytes < STARTUP_RESERVE_BYTES + margin


def should_receive_wal(was_receiving: bool, space: Space) -> bool:
    """Return whether a standby should keep receiving WAL.

    Without space for a segment it would crash, and could then not even vote. The threshold is lower than the one at
    which a primary stops writes, so that a cluster whose volumes fill evenly stops in an orderly way.
    """
    if not space.total_bytes:
        return True
    if was_receiving:
        return space.free_bytes >= SEGMENT_SIZE
    return space.free_bytes >= (full_below(space.total_bytes) if space.ballast_bytes else STARTUP_RESERVE_BYTES)


def should_recreate_ballast(space: Space) -> bool:
    """Return whether to recreate a ballast that is missing or has the wrong size. Enough free space must remain."""
    wanted = space.desired_ballast
    if not space.total_bytes or wanted <= space.ballast_bytes < 2 * wanted:
        return False
    return space.free_bytes - (wanted - space.ballast_bytes) >= enough_above(space.total_bytes)


TEMP_FILES_GRACE = 30.0
"""Seconds to wait for a query whose temporary files fill the volume to fail or finish. It usually takes a few."""


def recovers_by_itself(space: Space, temporary: int, stopped_for: float) -> bool:
    """Return whether a full volume will recover by itself once the queries' `temporary` bytes are freed.

    Temporary files are deleted with their query, which fails when it runs out of space. A switchover would terminate
    that query and all others. Recovery means that writes can resume, so space from a deleted ballast does not count.
    """
    after = update_space(space, space.total_bytes, space.free_bytes + temporary, space.ballast_bytes)
    return stopped_for < TEMP_FILES_GRACE and not after.writes_stopped


def successor(streaming: Mapping[str, Space | None]) -> str | None:
    """Return the voter that should take over from a primary whose volume is full, or None.

    The voter with the largest share of free space is chosen. It needs twice the space at which writes resume, so that a
    cluster whose volumes fill evenly does not switch over in circles. A released ballast does not count as free space.
    """
    shares = {}
    for name, space in streaming.items():
        if space is None or not space.total_bytes:
            continue
        free = space.free_bytes - (0 if space.ballast_bytes else space.desired_ballast)
        if free >= 2 * enough_above(space.total_bytes):
            shares[name] = free / space.total_bytes
    return max(sorted(shares), key=lambda name: shares[name], default=None)


def how_to_add_space(*, shared_disk: bool) -> str:
    return "Enlarge or clean up the shared disk (or raise its quota)" if shared_disk else "Raise spec.storage.size"


def advice(space: Space, *, leads: bool) -> str:
    """Return a message that explains the lack of space and what to do, or an empty string if there is enough."""
    if space.state == "ok" and not space.writes_stopped:
        return ""
    storage = "shared disk" if space.claim_bytes else "volume"
    fix = how_to_add_space(shared_disk=space.claim_bytes > 0)
    used = (
        f"{(space.total_bytes - space.free_bytes) // MB} of {space.total_bytes // MB} MiB of its {storage} are in use"
    )
    if space.writes_stopped and leads:
        return (
            f"{used}, so writes are stopped. {fix}, or free up space: a session that begins "
            "with SET default_transaction_read_only = off can still DROP or TRUNCATE."
        )
    if space.state == "full":
        return f"{used}, which leaves too little space to continue. {fix}."
    return f"{used}; it will be full soon. {fix}."
