"""The interface through which benchmarks inject faults into Matriarch and into a peer."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dev.clients.kubectl import Kubectl, Object
    from dev.clients.product import Database


class Contender(Protocol):
    """A cluster of one primary and its replicas, each in a pod of its own."""

    @property
    def kubectl(self) -> Kubectl: ...
    @property
    def namespace(self) -> str: ...
    @property
    def primary(self) -> str:
        """The pod that takes writes. Raises DevError while there is none."""

    @property
    def agent(self) -> str:
        """A substring of the HA agent's command line."""

    @property
    def volume(self) -> str:
        """Where the data volume is mounted inside the container."""

    def instances(self) -> Sequence[str]:
        """Every pod's name."""

    def epoch(self) -> int:
        """A number that grows with every promotion."""

    def pod(self, instance: str) -> Object: ...
    def node_of(self, instance: str) -> str: ...

    def database(self) -> Database:
        """How a client outside of the cluster reaches the primary."""

    def wait_ready(self, *, timeout: float = 180) -> Object:
        """Wait until every instance is healthy. Raises DevError after `timeout` seconds."""

    def hand_over(self, instance: str) -> None:
        """Request a planned switchover to this instance, without waiting for it."""

    def wait_primary(self, instance: str, *, timeout: float = 60) -> None: ...
    def describe(self) -> str: ...
