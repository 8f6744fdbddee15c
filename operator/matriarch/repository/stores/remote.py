"""What the stores for S3, Google Cloud Storage and Azure share: a client, and retries that outlast an outage."""

from __future__ import annotations

import os
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from pathlib import Path
from typing import ClassVar, Generic, TypeVar

from matriarch.common.backoff import backoffs
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.common.store_kinds import Bucket
from matriarch.repository.stores import credentials

T = TypeVar("T")
Spec = TypeVar("Spec", bound=Bucket)
Client = TypeVar("Client")

OUTAGE = 180.0  # seconds that a store may be unavailable before an operation fails
PIECE = 1 << 20  # bytes that a read yields at once
UPLOAD_MARK = "upload"  # metadata key that identifies the upload which created an object
_FIRST_DELAY, _MAX_DELAY = 0.5, 10.0  # seconds between attempts
_CREDENTIAL_REASONS = (Reason.CREDENTIALS_MISSING, Reason.CREDENTIALS_REFUSED)


class RemoteStore(ABC, Generic[Spec, Client]):
    CONNECTIONS: ClassVar[int]
    SETTLED: ClassVar[tuple[type[Exception], ...]]
    """The errors that `call` raises unchanged."""
    CREDENTIAL_FILES: ClassVar[tuple[tuple[str, str], ...]] = ()
    """The variables that name the library's own files of credentials, each with its default."""

    def __init__(
        self, spec: Spec, stop: StopFlag | None = None, *, outage: float | None = None, connections: int | None = None
    ) -> None:
        """`outage` is how many seconds a call retries. `connections` is the number of concurrent calls."""
        self._spec = spec
        self._patience = outage
        self._connections = connections or self.CONNECTIONS
        self._stop = stop or StopFlag()
        self._prefix = self._key_prefix(spec.prefix)
        self._made: Client | None = None
        self._made_from = b""  # the fingerprint of its credentials
        self._making = threading.Lock()
        self._thread = threading.local()  # `used` is the fingerprint of the client that this thread got last
        self.credentials_hint = ""  # the likely cause, which precedes any error about credentials

    @abstractmethod
    def _make_client(self) -> Client: ...

    @abstractmethod
    def _explain(self, error: Exception) -> MatriarchError: ...

    @abstractmethod
    def _date_header(self) -> str | None:
        """Request a minimal listing and return the response's Date header."""

    @abstractmethod
    def pieces(self, key: str) -> Iterator[bytes]:
        """Yield an object's bytes. After a broken connection, resume by range if the object is unchanged."""

    def _key_prefix(self, prefix: str) -> str:
        return prefix.strip("/") + "/" if prefix.strip("/") else ""

    @property
    def _outage(self) -> float:
        return OUTAGE if self._patience is None else self._patience

    @property
    def client(self) -> Client:
        """The library's client, created on first use."""
        with self._making:
            if self._made is None:
                self._made_from = self._fingerprint()
            self._thread.used = self._made_from  # also if the credentials are too bad to make a client
            if self._made is None:
                self._made = self._make_client()
            return self._made

    def _fingerprint(self) -> bytes:
        names = (os.environ.get(variable) or default for variable, default in self.CREDENTIAL_FILES)
        files = (Path(os.path.expanduser(name)) for name in names)  # noqa: PTH111 - Path's raises without a home
        return credentials.fingerprint(self._spec.credentials, files)

    def _renew_client(self, refusal: Refused) -> bool:
        """Return whether the credentials were replaced since the refused request, so that a retry can succeed.

        A client reads them only once. It is kept while it works, because a file may be half written at any time.
        """
        is_about_credentials = refusal.reason in _CREDENTIAL_REASONS
        with self._making:
            if is_about_credentials:
                credentials.reload(self._spec.credentials)
            current = self._fingerprint()
            # A library may also get credentials from a program or a service, which the fingerprint does not cover.
            if is_about_credentials or current != self._made_from:
                self._made = None
        used: bytes = getattr(self._thread, "used", current)
        self._thread.used = current  # One change allows one retry.
        return used != current

    def check(self) -> None:
        self.call(self._date_header, outage=min(15.0, self._outage))

    def now(self) -> datetime:
        date = self.call(self._date_header)
        return parsedate_to_datetime(date).astimezone(UTC) if date else datetime.now(UTC)

    @contextmanager
    def read(self, key: str) -> Iterator[Iterator[bytes]]:
        yield self.pieces(key)

    def call(self, once: Callable[[], T], *, outage: float | None = None) -> T:
        """Call `once`, retrying while the store is unavailable. Permanent errors are raised immediately."""
        limit = self._outage if outage is None else outage
        while True:
            try:
                return with_retries(once, self._explain, settled=self.SETTLED, limit=limit, stop=self._stop)
            except Refused as error:
                if not self._renew_client(error):
                    self._add_hint(error)
                    raise

    def _add_hint(self, error: MatriarchError) -> None:
        is_about_credentials = isinstance(error, Refused) and error.reason in _CREDENTIAL_REASONS
        if is_about_credentials and self.credentials_hint not in str(error):  # Calls can be nested.
            error.args = (f"{self.credentials_hint} {error}",)

    def _wait_to_resume(self, error: Exception, failing_since: float) -> None:
        """Pause after a broken read. Raise if the error is permanent, or no data has arrived for a whole outage."""
        explained = self._explain(error)
        if isinstance(explained, Refused) and self._renew_client(explained):
            return
        if not isinstance(explained, Unavailable) or time.monotonic() - failing_since > self._outage:
            self._add_hint(explained)
            raise explained from error
        self._stop.sleep(1.0)


def with_retries(
    once: Callable[[], T],
    explain: Callable[[Exception], MatriarchError],
    *,
    settled: tuple[type[Exception], ...],
    limit: float,
    stop: StopFlag,
) -> T:
    """Call `once` until it succeeds, and return its result.

    `settled` errors are raised unchanged. `explain` converts all others: Unavailable is retried for up to `limit`
    seconds, and the rest are raised immediately. `stop` interrupts the wait.
    """
    began = time.monotonic()
    pauses = backoffs(_FIRST_DELAY, _MAX_DELAY)
    while True:
        try:
            return once()
        except settled:
            raise
        except Exception as error:
            explained = explain(error)
            pause = next(pauses)
            if not isinstance(explained, Unavailable) or time.monotonic() - began + pause > limit:
                raise explained from error
        stop.sleep(pause)
