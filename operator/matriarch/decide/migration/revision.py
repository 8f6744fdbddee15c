"""Decide whether a change of a cluster's table settings starts a new run of its Migration. Pure."""

from __future__ import annotations

from matriarch.decide.migration.facts import Run

_DEPENDS_ON_SETTINGS = ("DatabaseRefused", "UnsupportedMigration")


def current_revision(inputs: str, settings: str | None, run: Run | None) -> str:
    """Combine the digests of the Migration's inputs and, for a cluster with members, of its table settings.

    New settings repeat only a run that the cluster has refused.
    """
    if settings is None:
        return inputs
    if run is not None:
        run_inputs, _, run_settings = run.revision.partition("-")
        was_refused = run.step is None and run.error is not None and run.error.reason in _DEPENDS_ON_SETTINGS
        if run_inputs == inputs and not (was_refused and run_settings):
            return run.revision
    return f"{inputs}-{settings}"
