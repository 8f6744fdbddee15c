"""What the controller and the worker of an Import exchange: a Secret with its task, and a ConfigMap with its report."""

from __future__ import annotations

from typing import Any

import msgspec

from matriarch.common.records import Document, MutableDocument, SecretDocument
from matriarch.decide.operations.states import OperationState

CONFIG_KEY = "config.json"
REQUEST_KEY = "request.json"
REPORT_KEY = "report.json"
REPORT_INTERVAL = 5.0  # seconds


class Endpoint(SecretDocument, kw_only=True):
    url: str
    ca: str = ""
    certificate: str = ""
    """The superuser's certificate and key. Only a cluster has this and the following fields."""
    replication_password: str = ""
    pooler_name: str = ""  # in the poolers' certificate


class Config(SecretDocument, kw_only=True):
    source: Endpoint
    target: Endpoint
    owner: str  # of the application database; empty for a further database, which keeps its own
    max_retained_bytes: int
    scales_wal_cap: bool = False
    target_free_bytes: int | None = None
    offline: bool = False
    consent: bool = False
    rollback: bool = True
    rollback_host: str | None = None
    rollback_port: int | None = None
    leave_behind: tuple[str, ...] = ()
    exclude_schemas: tuple[str, ...] = ()
    exclude_tables: tuple[str, ...] = ()
    exclude_extensions: tuple[str, ...] = ()
    passwords: dict[str, str] = msgspec.field(default_factory=dict)
    longest_drain: float = 3.0  # seconds for which poolers may wait for open transactions


class PoolerPod(Document):
    side: str
    name: str
    address: str
    is_leaving: bool = False
    port: int = 7443


class Request(Document, kw_only=True):
    """The part of the task that can be written even when a cluster or the source's Secret no longer exists."""

    stage: str
    generation: int = 0
    retry: str = ""
    verify: str = ""
    deleted_sides: tuple[str, ...] = ()  # whose cluster no longer exists, and needs no clean-up
    poolers: tuple[PoolerPod, ...] = ()

    @property
    def id(self) -> str:
        return f"{self.generation}/{self.stage}/{self.retry}"


class Refusal(Document):
    """Why the request with this ID is not attempted again."""

    request: str
    reason: str
    message: str


class Report(MutableDocument, kw_only=True):
    """A restarted worker continues from its last report."""

    request: str = ""  # the ID of the request that the verdict refers to
    readiness: str = "Working"
    reason: str = OperationState.STARTING
    message: str = "The worker is starting."
    status: dict[str, Any] = msgspec.field(default_factory=dict)  # fields of the resource's status
    needs_cleanup: bool = False  # stored before the first change to a server
    refusal: Refusal | None = None
    handled_retry: str = ""  # the last value of `retry` that can no longer cause a new copy
    time: float = 0.0
