"""A member of the failover protocol: one incarnation of an instance.

A voter is identified by its data, not by its name. A volume that was initialized, cloned or restored again is a new
member even in a Pod of the same name, because it does not hold what its predecessor acknowledged.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, order=True)
class Member:
    """An instance name and a random `incarnation`, which is stored on the volume outside PGDATA.

    The string form is used as the `application_name`.
    """

    instance: str
    incarnation: str

    def __str__(self) -> str:
        return f"{self.instance}-{self.incarnation}"

    @classmethod
    def parse(cls, text: str) -> Member | None:
        """Return the member that an `application_name` stands for, or None if it is not a member's name."""
        instance, _, incarnation = text.rpartition("-")
        return cls(instance, incarnation) if instance and incarnation else None
