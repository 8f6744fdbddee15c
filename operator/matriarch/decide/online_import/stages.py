"""Decide the next step of an Import from the requested stage and the phase that the databases record. Pure."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from matriarch.decide.verdict import Verdict

RETRY = "matriarch.dev/retry"
"""The annotation whose new value repeats a refused step, or copies again after the slot was lost."""
VERIFY = "matriarch.dev/verify"
"""The annotation whose new value compares both sides."""
DELETED = "Deleted"
"""The stage of a resource that is being deleted."""
PROGRESSING = ("Copying", "Verifying", "CuttingOver", "RollingBack")
"""The reasons of steps whose duration depends on the size of the data."""

ImportStep = Literal["check", "start", "verify", "cutover", "rollback", "recover", "finish", "cancel"]

_STEPS: dict[tuple[str, str], ImportStep] = {
    ("NotStarted", "Checked"): "check",
    ("NotStarted", "Following"): "start",
    ("Copying", "Following"): "start",
    ("Copying", "CutOver"): "start",
    ("Following", "CutOver"): "cutover",
    ("Copied", "CutOver"): "cutover",
    ("CutOver", "RolledBack"): "rollback",
    ("CutOver", "Finished"): "finish",
    ("RolledBack", "Finished"): "finish",
}
_REACHED = {
    ("Following", "Following"): "The target follows the source. Set spec.stage to CutOver to switch.",
    ("Copied", "Following"): "The trial copy is complete. Set spec.stage to CutOver to copy again and switch.",
    ("CutOver", "CutOver"): "The target accepts writes. Set spec.stage to Finished, or to RolledBack.",
    ("RolledBack", "RolledBack"): "The source accepts writes again. Set spec.stage to Finished.",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class ImportFacts:
    stage: str
    phase: str
    problems: tuple[str, ...] = ()  # their reasons
    needs_recovery: bool = False  # A switch may have been interrupted.
    is_checked: bool = False
    is_retry: bool = False
    wants_verification: bool = False
    refusal: Verdict | None = None  # of the current request


def next_step(facts: ImportFacts) -> ImportStep | Verdict:
    """Return the step to run, or the verdict if there is none."""
    stage = facts.stage
    phase = facts.phase
    if phase == "Finished" or (stage == DELETED and phase in ("CutOver", "RollingBack", "RolledBack")):
        return "finish"
    if stage == DELETED:
        return "cancel"
    has_copy = phase not in ("NotStarted", "Copying", "Cancelled")
    if phase in ("CuttingOver", "RollingBack") or (facts.needs_recovery and has_copy):
        return "recover"
    if facts.wants_verification:
        return "verify"
    has_switched = stage == phase and phase != "Following"  # A switch can also fail after its commit point.
    if facts.refusal is not None and not has_switched:
        return facts.refusal
    return "start" if _needs_repair(facts) else _towards_stage(facts)


def can_request(request: str, phase: str) -> bool:
    """Return whether a stage, or the command `status`, `verify` or `cancel`, makes sense in this phase."""
    phases = {
        "status": (phase,),
        "verify": ("Following", "Copied", "CutOver"),
        "cancel": ("NotStarted", "Copying", "Following", "Copied", "Cancelled"),
        "CutOver": ("CuttingOver",),
        "RolledBack": ("RollingBack",),
        "Finished": ("Finished",),
    }
    return (phase, request) in (*_STEPS, *_REACHED) or phase in phases.get(request, ())


def _needs_repair(facts: ImportFacts) -> bool:
    """`start` compares a target that has failed over. It copies again only on a retry, and only if that is needed."""
    if facts.phase != "Following":
        return False
    if facts.stage == "Following":
        return facts.is_retry or "Unverified" in facts.problems
    return facts.stage == "CutOver" and facts.is_retry and bool(facts.problems)


def _towards_stage(facts: ImportFacts) -> ImportStep | Verdict:
    """No stage is ever skipped or implied."""
    pair = phase, stage = facts.phase, facts.stage
    if stage == "Checked" and facts.is_checked:
        return Verdict.ready("Checked", "There is no obstacle. Set spec.stage to Following to start.")
    if pair in _STEPS:
        return _STEPS[pair]
    if pair in _REACHED:
        return Verdict.ready(phase, _REACHED[pair])
    valid = " or ".join(then for now, then in (*_REACHED, *_STEPS) if now == phase)
    advice = f"Set spec.stage to {valid}, or delete the Import." if valid else "Delete the Import."
    return Verdict.stalled("InvalidStage", f"Stage {stage} cannot follow phase {phase}. {advice}")
