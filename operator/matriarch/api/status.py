"""Status parts that all kinds share: conditions, progress and steps.

kstatus (Flux, Helm), Argo CD and `kubectl wait` all read the conditions as follows:

| state | Ready | Reconciling | Stalled |
|---|---|---|---|
| just created (`observedGeneration` defaults to -1) | absent | absent | absent |
| in progress | False or Unknown | True | absent |
| healthy | True | absent | absent |
| needs manual intervention | False | absent | True |

The status and each condition carry `observedGeneration`, which also advances on failures. Status values are strings,
not enums, because an operator that was rolled back must still read what a newer one wrote.
"""

from __future__ import annotations

from typing import Annotated, ClassVar, Literal

from pydantic import Field

from matriarch.api.model import Column, Int64, Model, Rule, Time, list_map


class Condition(Model):
    """One aspect of the object's state."""

    type: Annotated[str, Field(max_length=316)]
    """Condition type, in CamelCase."""
    status: Literal["True", "False", "Unknown"]
    observed_generation: Int64 | None = None
    """The generation that this condition is based on."""
    last_transition_time: Time
    """When `status` last changed."""
    reason: Annotated[str, Field(min_length=1, max_length=128, pattern=r"^[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?$")]
    """Machine-readable CamelCase reason."""
    message: Annotated[str, Field(max_length=4096)] = ""
    """Human-readable cause and next step."""


Conditions = Annotated[list[Condition], Field(max_length=32, json_schema_extra=list_map("type"))]


class Status(Model):
    """Fields common to every status."""

    observed_generation: Int64 = -1
    """The last generation that the operator reconciled; initially -1."""
    phase: Annotated[str, Field(max_length=64)] | None = None
    """Summary for display. Programs should read `conditions`."""
    conditions: Conditions = Field(default_factory=list)
    """See docs/reference/conditions.md for each type and its reasons."""


class Progress(Model):
    """Progress as reported by the Job."""

    step: Annotated[str, Field(max_length=64)] | None = None
    """The current step."""
    percent: Annotated[int, Field(ge=0, le=100)] | None = None
    """Based on the estimated size; unset without an estimate."""
    bytes_done: Int64 | None = None
    bytes_total: Int64 | None = None
    bytes_per_second: Int64 | None = None
    """Rate over the last ten seconds; unset while idle."""
    estimated_completion: Time | None = None
    """Expected end of this step at that rate; unset without an estimate."""
    updated_at: Time | None = None
    message: Annotated[str, Field(max_length=1024)] | None = None


class StepStatus(Model):
    """One step of a longer procedure."""

    name: Annotated[str, Field(min_length=1, max_length=64)]
    state: Annotated[str, Field(max_length=32)]
    """pending, running, done, failed or skipped."""
    started_at: Time | None = None
    finished_at: Time | None = None
    message: Annotated[str, Field(max_length=1024)] | None = None


class Failure(Model):
    """Why the latest attempt failed."""

    reason: Annotated[str, Field(max_length=128)] | None = None
    """Machine-readable CamelCase reason."""
    message: Annotated[str, Field(max_length=4096)] | None = None
    """Human-readable cause and next step."""


READY = Column("Ready", ".status.conditions[?(@.type=='Ready')].status")
AGE = Column("Age", ".metadata.creationTimestamp", "date")
MESSAGE = Column("Message", ".status.conditions[?(@.type=='Ready')].message", priority=1)


class OneShot(Model):
    """An immutable spec that is executed once."""

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel="self == oldSelf",
            message="the spec cannot change, because this resource runs only once: create a new one instead",
        ),
    )
