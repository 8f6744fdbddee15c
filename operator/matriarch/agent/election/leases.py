"""Read the cluster's Lease and update it by compare-and-swap.

A swap names the resourceVersion from which its new state was derived. If the Lease was only renewed in the meantime,
the swap is retried immediately. Any other change invalidates it. An attempt with an unknown outcome is resolved by
reading the Lease, where the nonce distinguishes this process's write from a rival's (S9).
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Any

from matriarch.agent.clock import SECOND, boottime
from matriarch.common.errors import MatriarchError, Unavailable
from matriarch.decide.ha import lease_changes, lease_codec
from matriarch.decide.ha.lease import LeaseState, is_older, quorum_fields, without_renewal_fields, without_wal_positions
from matriarch.decide.ha.lease_codec import LeaseRead
from matriarch.decide.ha.member import Member
from matriarch.kube.client import Kube
from matriarch.kube.errors import Conflict, Forbidden, NotFound
from matriarch.postgres.timeline import WalPosition

LONG_API_OUTAGE = 3 * SECOND
"""After an API server outage longer than this (ns), a lack of renewals is no evidence that the primary has failed."""


class LeaseChanged(MatriarchError):  # noqa: N818 - named for the outcome
    """The Lease has changed, so any plan based on the old state is invalid."""


@dataclass(slots=True)
class Leases:
    """The newest Lease known to this process, and the only way to change it.

    All timestamps are boot-time nanoseconds.

    - `renewal_seen`: when the Lease's renew time was last seen to change.
    - `renewal_before`: the value of `renewal_seen` before this process's latest claim of an epoch was applied. A claim
      changes the renew time but is not a renewal.
    - `watched_since`: when the API server came back after an outage longer than `LONG_API_OUTAGE`.
    - `read_since`: when this process first read a Lease.
    - `renewed`: when this process sent the request of its last successful write.
    - `claiming`: this process is swapping to a higher epoch. The watch may deliver the result before the response does.
    - `epoch_seen`: when the newest epoch was first seen.
    - `keep`: stores each newer state on the volume in the background.
    - `on_change`: called with the previous state and each newer one.
    """

    kube: Kube
    cluster: str
    namespace: str
    labels: Mapping[str, str]
    keep: Callable[[LeaseState], None]
    on_change: Callable[[LeaseState | None, LeaseRead], None] | None = None
    state: LeaseState | None = None
    fresh: bool = False
    renewal_seen: int = 0
    renewal_before: int = 0
    watched_since: int = 0
    read_since: int = 0
    renewed: int | None = None
    authority: int = 0
    claiming: bool = False
    epoch_seen: int = 0
    changed: asyncio.Event = field(default_factory=asyncio.Event)
    _newest: LeaseRead | None = None
    _quorum_write_base: int = 0  # base version of the last write that changes which members acknowledge or elect
    _unavailable_since: int | None = None

    def observe(self, manifest: Mapping[str, Any]) -> LeaseState:
        """Record a Lease from a watch or a read. A rolled-back Lease never replaces the known one (L7).

        Raises:
            ValueError: its state cannot be parsed.
        """
        read = lease_codec.from_manifest(manifest)
        known = self.state
        if known is not None:
            late = self._newest is not None and _version(read) < _version(self._newest)
            # resourceVersions go back when etcd is restored, so the state's own counters take precedence.
            if is_older(read.state, known) or (late and not is_older(known, read.state)):
                return known
        if self._newest is None or read.renew_time != self._newest.renew_time:
            self.renewal_seen = boottime()
        # The fields that renewals carry expire with the renewal, so changes to them are neither stored nor logged.
        if known is None or read.state.epoch != known.epoch:
            self.epoch_seen = boottime()
        lasting = known is None or without_renewal_fields(read.state) != without_renewal_fields(known)
        if lasting:
            self.keep(read.state)
        if not self.fresh:
            self.read_since = boottime()
        self.state = read.state
        self.fresh = True
        self._newest = read
        if known is None or without_wal_positions(read.state) != without_wal_positions(known):
            self.changed.set()
        if lasting and self.on_change is not None:
            self.on_change(known, read)
        return read.state

    @property
    def version(self) -> int:
        """The newest Lease's resourceVersion, or 0 if no Lease was read or the version is not numeric."""
        return 0 if self._newest is None or not self._newest.resource_version.isdecimal() else _version(self._newest)

    @property
    def api_unavailable(self) -> bool:
        """Whether the last read got no response or was forbidden."""
        return self._unavailable_since is not None

    @property
    def settled(self) -> bool:
        """Whether this process knows which members may acknowledge and elect, unless another member wrote the Lease.

        A write that got no response may still be applied until a newer version exists (S9). That includes writes of a
        previous agent process, so at least one write of this process must have succeeded.
        """
        return self.renewed is not None and self.version > self._quorum_write_base

    @property
    def known(self) -> LeaseRead | None:
        """The newest Lease seen, as the base of an optimistic swap, or None if there is none."""
        return self._newest if self._newest is not None and self._newest.state == self.state else None

    async def read(self, *, wait: float = 2.0) -> LeaseRead:
        """Read the Lease consistently.

        Raises Unavailable, or LeaseChanged if the Lease is missing, invalid or rolled back.
        """
        before = self.version
        known_before = self.state
        try:
            manifest = await self.kube.get("Lease", self.namespace, self.cluster, timeout=wait)
        except (Unavailable, Forbidden):  # a forbidden member can neither be elected nor see renewals
            self._unavailable_since = self._unavailable_since or boottime()
            raise
        self._record_response()
        if manifest is None:
            raise LeaseChanged(f"Lease {self.cluster} does not exist; no instance can become primary without it")
        try:
            version = manifest["metadata"]["resourceVersion"]
            if version.isdecimal() and int(version) < before:
                # etcd was restored. Reset the version tracking, or renewals would be ignored for a long time.
                self._newest = None
                self._quorum_write_base = 0
            self.observe(manifest)
            read = lease_codec.from_manifest(manifest)
        except ValueError as e:
            raise LeaseChanged(
                f"Lease {self.cluster} is invalid ({e}); no instance can use it to become primary"
            ) from e
        if self.state is not None and is_older(read.state, self.state):
            if known_before is None or not is_older(read.state, known_before):
                return await self.read(wait=wait)  # A write or a watch event has overtaken the response.
            raise LeaseChanged(f"Lease {self.cluster} was rolled back to epoch {read.state.epoch} and is ignored")
        return read

    def _record_response(self) -> None:
        if self._unavailable_since is not None and boottime() - self._unavailable_since > LONG_API_OUTAGE:
            self.watched_since = boottime()
        self._unavailable_since = None

    async def swap(
        self,
        base: LeaseRead,
        wanted: LeaseState,
        *,
        wait: float = 2.0,
        tries: int = 4,
        through_renewals: bool = True,
    ) -> LeaseState:
        """Replace `base` with `wanted` by compare-and-swap.

        If `through_renewals` is false, an intervening renewal also fails the swap. Use that for a takeover whose safety
        depends on there being no renewal.

        Raises:
            LeaseChanged: the Lease is no longer the one from which `wanted` was derived.
            Unavailable: the outcome is unknown and could not be read. The write may still be applied.
        """
        wanted = lease_changes.revised(base.state, wanted)
        if wanted.epoch <= base.state.epoch:  # not a claim; renewals can run concurrently with one
            return await self._swap(base, wanted, wait, tries, through_renewals)
        self.claiming = True
        try:
            return await self._swap(base, wanted, wait, tries, through_renewals)
        finally:
            self.claiming = False

    async def _swap(
        self, base: LeaseRead, wanted: LeaseState, wait: float, tries: int, through_renewals: bool
    ) -> LeaseState:
        read = base
        renewal = without_renewal_fields(wanted) == without_renewal_fields(base.state)
        for attempt in range(tries):
            sent = boottime()
            manifest = self._manifest(wanted, read)
            if quorum_fields(wanted) != quorum_fields(read.state):
                self._quorum_write_base = _version(read)
            # Update this on every attempt, since a failed one may have conflicted with a renewal.
            if wanted.epoch > base.state.epoch:
                self.renewal_before = self.renewal_seen
            try:
                written = await self.kube.replace(manifest, timeout=wait)
            except NotFound as e:
                raise LeaseChanged(f"Lease {self.cluster} was deleted") from e
            except (Conflict, Unavailable):
                read = await self._read_with_retries(wait, attempt)
                # A matching state does not prove that a renewal was applied, as it matched before. Only the renew time
                # does.
                renewed = read.renew_time == manifest["spec"]["renewTime"]
                if without_renewal_fields(read.state) == without_renewal_fields(wanted) and (renewed or not renewal):
                    return self._record_write(base, wanted, read.manifest, sent if renewed else None)
                void = not through_renewals and read.renew_time != base.renew_time
                if void or without_renewal_fields(read.state) != without_renewal_fields(base.state):
                    raise LeaseChanged(
                        f"Lease {self.cluster} changed concurrently and is now at epoch {read.state.epoch}"
                    ) from None
                if wanted.stall == base.state.stall:  # the other write may have recorded a stall
                    wanted = replace(wanted, stall=read.state.stall)
                continue
            return self._record_write(base, wanted, written, sent)
        raise Unavailable(f"Lease {self.cluster} could not be written in {tries} attempts")

    async def change(self, derive: Callable[[LeaseState], LeaseState], *, wait: float = 2.0) -> LeaseState:
        """Derive and swap in a routine change by the holder. Raises as `read`, `swap` and `derive` do.

        The first attempt uses the known Lease, which is nearly always current and saves a round trip during a
        switchover. A stale one is harmless because the swap names its version. The fallback is a fresh read.
        """
        known = self.known
        if known is not None:
            with contextlib.suppress(LeaseChanged, ValueError):
                wanted = derive(known.state)
                if wanted != known.state:
                    return await self.swap(known, wanted, wait=wait)
        base = await self.read(wait=wait)
        wanted = derive(base.state)
        if wanted == base.state:
            return base.state
        return await self.swap(base, wanted, wait=wait)

    async def renew(
        self,
        *,
        no_voters: bool,
        wal: WalPosition | None = None,
        voter_wal: Iterable[tuple[Member, WalPosition]] = (),
        wait: float = 1.0,
    ) -> None:
        """Renew the known Lease, normally in one request. `wal` is the end of the local WAL.

        Raises:
            LeaseChanged: the Lease differs from the known one, which has now been updated.
            Unavailable: the outcome is unknown.
        """
        base = self._newest or await self.read(wait=wait)
        wanted = lease_changes.renewed_with(base.state, no_voters=no_voters, wal=wal, voter_wal=voter_wal)
        await self.swap(base, wanted, wait=wait, tries=2)

    def _record_write(
        self, base: LeaseRead, wanted: LeaseState, manifest: Mapping[str, Any], sent: int | None
    ) -> LeaseState:
        """Record a successful write. `sent` is when its request was sent, if known."""
        if wanted.epoch > base.state.epoch:
            self.authority = wanted.epoch
        self.renewed = sent if sent is not None else self.renewed
        self._record_response()
        self.observe(manifest)
        return wanted

    async def _read_with_retries(self, wait: float, attempt: int) -> LeaseRead:
        """Read the Lease, with retries, after a conflict or a write with an unknown outcome."""
        last: Exception | None = None
        for again in range(3):
            await asyncio.sleep(0.02 * (2 ** (attempt + again)) if attempt + again else 0)
            try:
                return await self.read(wait=wait)
            except Unavailable as e:
                last = e
        raise Unavailable(f"Lease {self.cluster}: the outcome of a write is unknown") from last

    def _manifest(self, state: LeaseState, base: LeaseRead) -> dict[str, Any]:
        manifest = lease_codec.to_manifest(
            state,
            cluster=self.cluster,
            namespace=self.namespace,
            renew_time=datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ"),
            labels=self.labels,
            resource_version=base.resource_version,
        )
        # Preserve labels, annotations and finalizers that other clients added.
        old = base.manifest.get("metadata") or {}
        meta = manifest["metadata"]
        meta["labels"] = {**(old.get("labels") or {}), **meta["labels"]}
        meta["annotations"] = {**(old.get("annotations") or {}), **meta["annotations"]}
        # With the UID, a write based on a deleted Lease always fails.
        for key in ("finalizers", "ownerReferences", "uid"):
            if old.get(key):
                meta[key] = old[key]
        return manifest


def _version(read: LeaseRead) -> int:
    """Return the resourceVersion as a number. An object's versions increase, and a non-numeric one counts as newer."""
    return int(read.resource_version) if read.resource_version.isdecimal() else 1 << 63


def new_nonce() -> str:
    """Return a random nonce that identifies one attempt."""
    return secrets.token_hex(8)
