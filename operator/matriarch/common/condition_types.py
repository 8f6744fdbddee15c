"""How the command line and the REST API read the conditions of a DatabaseCluster."""

PROBLEM_WHEN_TRUE = frozenset({
    "Advice", "InstanceWarnings", "PossibleLoss", "ReplacedDataKept", "Restoring", "Stalled", "SyncDegraded",
    "VolumePressure", "PredecessorFound", "PrimarySlow", "WritesNotRestored",
})  # fmt: skip
"""Conditions that indicate a problem when True. Reconciling never does, and all others do when False."""
