"""Check the transitions that agents logged against the protocol's table and invariants.

    python -m model.replay LOG...        the Pod logs of one run, oldest first for each Pod

Reads every line of the logger `matriarch.transition`, with any prefix, and reports the first illegal transition. Each
member's log is ordered, and Lease versions order events across members, so clock skew does not matter.

Logs may have gaps: a killed machine loses its last lines, and a deleted Pod all of them. Line counters and Lease
revisions reveal the gaps. A check that a gap prevents is reported as missing, never as a violation. The exit code is 1
for an illegal transition, and 2 if lines are missing or none could be read.
"""

from __future__ import annotations

import argparse
import itertools
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from matriarch.decide.ha.transitions import (
    EVENTS,
    IllegalTransition,
    LeaseSnapshot,
    LoggedTransition,
    lease_event,
    parse,
)

MARK = "matriarch.transition: "  # in the text logs of the first 0.3.0 release
JSON_MARK = '"logger": "matriarch.transition", "message": "'
FIRST = "member="  # the same logger also writes free-text messages about unexplained transitions


@dataclass(frozen=True, slots=True)
class Entry:
    """A logged transition, with its file and line number."""

    line: LoggedTransition
    source: str
    number: int

    def __str__(self) -> str:
        return f"{self.source}:{self.number}"


@dataclass(frozen=True, slots=True)
class Finding:
    """An illegal transition or, if `missing`, one that a gap in the logs makes impossible to check."""

    entry: Entry
    why: str
    missing: bool = False

    def __str__(self) -> str:
        return f"{self.entry.line.event} of {self.entry.line.member}: {self.why} ({self.entry})"


def entry_of(source: str, number: int, text: str) -> Entry | None:
    """The transition in a line of a log, if it is one. Raises ValueError when it can't be read."""
    rest = text.partition(JSON_MARK)[2].partition('"')[0] or text.partition(MARK)[2]
    if not rest.startswith(FIRST):
        return None
    try:
        return Entry(parse(rest.strip()), source, number)
    except ValueError as e:
        raise ValueError(f"{source}:{number}: {e}") from e


def read(source: str, lines: Iterable[str]) -> Iterator[Entry]:
    """Yield a log's transitions. A malformed one raises ValueError, since skipping it could hide a violation."""
    for number, text in enumerate(lines, start=1):
        if entry := entry_of(source, number, text):
            yield entry


def replay(entries: Sequence[Entry]) -> list[Finding]:
    """Return all illegal and missing transitions. Each member's entries must be in log order."""
    members: dict[str, list[Entry]] = defaultdict(list)
    for entry in entries:
        members[entry.line.member].append(entry)
    found = [f for member_log in members.values() for f in _check_member(member_log)]
    found += _check_lease(entries, members)
    places = {id(e): n for n, e in enumerate(entries)}
    return sorted(found, key=lambda f: places[id(f.entry)])


def _check_member(member_log: Sequence[Entry]) -> Iterator[Finding]:
    """Check I1, I3 and S11 for one member, across restarts."""
    yield from (Finding(member_log[0], problem) for problem in _check_line(member_log[0].line))
    for before, entry in itertools.pairwise(member_log):
        yield from (
            Finding(entry, problem)
            for problem in (*_check_monotonic(before.line, entry.line), *_check_line(entry.line))
        )
        if _follows(before.line, entry.line):
            yield from (Finding(entry, problem) for problem in _check_successor(before.line, entry.line))
        elif not _begins(entry.line):
            yield Finding(entry, f"what it logged after {before} is not here", missing=True)


def _begins(line: LoggedTransition) -> bool:
    """Return whether this is a process's first line. The previous process's last lines may be lost."""
    return line.event == "start" or line.count == 1


def _follows(before: LoggedTransition, line: LoggedTransition) -> bool:
    """Whether nothing was logged in between."""
    return not _begins(line) and line.count in (0, before.count + 1)


def _check_monotonic(before: LoggedTransition, line: LoggedTransition) -> Iterator[str]:
    """Check the values that must never decrease, even across a gap in the log."""
    if line.promised < before.promised:
        yield f"the promise goes back from {before.promised} to {line.promised} (I3)"
    if line.fenced < before.fenced:
        yield f"the fence goes back from {before.fenced} to {line.fenced} (S11)"
    if line.epoch < before.epoch and not _begins(line):  # the copy on the volume may be a little older
        yield f"the Lease goes back from epoch {before.epoch} to {line.epoch} (I1)"


def _check_successor(before: LoggedTransition, line: LoggedTransition) -> Iterator[str]:
    if line.before != before.after:
        yield f"it was {before.after}, not {line.before}"
    if line.event == "promise" and line.promised == before.promised:
        yield "nothing was promised"
    if line.event != "promise" and line.promised != before.promised:
        yield f"epoch {line.promised} was promised without a line"


def _check_line(line: LoggedTransition) -> Iterator[str]:
    event = EVENTS.get(line.event)
    if event is None:
        yield f"there is no event {line.event}"
        return
    if line.before not in event.before or line.after not in event.after:
        yield f"{line.event} leads from {line.before} to {line.after}"
    holds = line.holder == line.member
    if line.event in ("promote", "start-primary"):
        if not holds:
            yield f"{line.holder or 'no member'} holds epoch {line.epoch} (I1)"
        if line.promised > line.epoch:
            yield f"it promised epoch {line.promised} (I3)"
        if line.fenced >= line.epoch:
            yield f"it is fenced in epoch {line.fenced} (S11)"
        if line.mode == "follow":
            yield "a replica cluster has no primary"
    if line.event == "attach-source" and (not holds or line.mode != "follow"):
        yield "only the designated primary may follow the source"
    if line.event == "attach":
        if holds:
            yield "the Lease holder must not follow another member"
        if line.promised > line.epoch and line.mode != "follow":
            yield f"it promised epoch {line.promised} (I3)"
    if line.event == "depose" and holds and line.mode != "follow":
        yield "the Lease names it"
    if line.event == "fence" and (line.fenced != line.epoch or not holds):
        yield f"fence {line.fenced} in epoch {line.epoch} of {line.holder}"


def _check_lease(entries: Sequence[Entry], members: dict[str, list[Entry]]) -> Iterator[Finding]:
    """I1, I2, I6, I8, S2: the Lease's versions in order, and the promises behind each takeover."""
    restored = _restored(members)
    versions: dict[tuple[int, int], Entry] = {}
    for entry in entries:
        if not entry.line.version:
            continue
        place = (entry.line.epoch, entry.line.revision) if restored else (0, entry.line.version)
        first = versions.setdefault(place, entry)
        if first.line.lease != entry.line.lease:
            yield Finding(entry, f"version {entry.line.version} of the Lease differs at {first}")
    holders: dict[int, str] = {}
    ordered = [versions[v] for v in sorted(versions)]
    for entry in ordered:
        line = entry.line
        if (first_holder := holders.setdefault(line.epoch, line.holder)) != line.holder:
            yield Finding(entry, f"epoch {line.epoch} has two holders, {first_holder} and {line.holder} (I1)")
    for before, entry in itertools.pairwise(ordered):
        base = before.line.lease
        line = entry.line
        if base == line.lease:
            continue
        regressed = line.epoch < base.epoch or line.claimed < base.claimed
        if base.revision and line.revision > base.revision + 1 and not regressed:
            gap = f"revisions {base.revision + 1} to {line.revision - 1} of the Lease are not in any log"
            yield Finding(entry, gap, missing=True)
            continue
        try:
            event = lease_event(base, line.lease)
        except IllegalTransition as e:
            yield Finding(entry, f"after version {before.line.version} of the Lease: {e}")
            continue
        if event in ("take", "take-alone", "take-async"):
            yield from _check_promises(entry, base, members)


def _restored(members: dict[str, list[Entry]]) -> bool:
    """Return whether etcd was restored from a backup: a member saw a newer Lease without a higher version.

    Resource versions then repeat, so only the Lease's own epoch and revision give the order.
    """
    for member_log in members.values():
        last = member_log[0].line
        for line in (e.line for e in member_log if e.line.version):
            if line.version > last.version:
                last = line
            elif (line.epoch, line.revision) > (last.epoch, last.revision):
                return True
    return False


def _check_promises(entry: Entry, base: LeaseSnapshot, members: dict[str, list[Entry]]) -> Iterator[Finding]:
    """|S|-k+1 of the voters must have promised the epoch, and the winner itself."""
    line = entry.line
    quorum = 1 if base.mode == "async" else len(base.voters) - base.k + 1
    promised_by = {v for v in base.voters if any(e.line.promised == line.epoch for e in members.get(v, ()))}
    unknown = {v for v in base.voters if v not in promised_by and _may_have_promised(members.get(v, ()), line)}
    if len(promised_by | unknown) < quorum:
        problem = (
            f"{len(promised_by)} of {len(base.voters)} voters promised epoch {line.epoch}, {quorum} are needed (I2)"
        )
        yield Finding(entry, problem)
    elif line.holder not in promised_by | unknown:
        yield Finding(entry, f"the winner {line.holder} did not promise epoch {line.epoch} itself (I4)")
    elif len(promised_by) < quorum or line.holder not in promised_by:
        gap = f"whether {', '.join(sorted(unknown))} promised epoch {line.epoch} is not in any log"
        yield Finding(entry, gap, missing=True)


def _may_have_promised(member_log: Sequence[Entry], take: LoggedTransition) -> bool:
    """Return whether a gap in the member's log could hide a promise for the epoch that was taken."""
    if not member_log or member_log[0].line.promised > take.epoch:
        return True
    last = member_log[-1].line
    if last.promised < take.epoch and last.version < take.version:
        return True  # it never saw the takeover: its log ends too early
    return any(
        before.line.promised < take.epoch < after.line.promised and not _follows(before.line, after.line)
        for before, after in itertools.pairwise(member_log)
    )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("logs", nargs="+", type=Path)
    entries: list[Entry] = []
    try:
        for log in parser.parse_args().logs:
            entries += read(str(log), log.read_text(errors="replace").splitlines())
    except (OSError, ValueError) as e:
        print(e, file=sys.stderr)
        return 2
    if not entries:
        print("no transitions in these logs", file=sys.stderr)
        return 2
    found = replay(entries)
    illegal = [f for f in found if not f.missing]
    missing = [f for f in found if f.missing]
    for word, findings in (("illegal", illegal), ("missing", missing)):
        if findings:
            more = f"; {len(findings) - 1} more follow" if len(findings) > 1 else ""
            print(f"{word}: {findings[0]}{more}")
    epochs = max(e.line.epoch for e in entries)
    members = {e.line.member for e in entries}
    print(f"{len(entries)} transitions of {len(members)} members, up to epoch {epochs}")
    if illegal:
        return 1
    return 2 if missing else 0


if __name__ == "__main__":
    sys.exit(main())
