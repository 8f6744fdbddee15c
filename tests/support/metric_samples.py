"""Read the Prometheus text format, so that tests compare values and not their spelling."""

from __future__ import annotations

from prometheus_client.parser import text_string_to_metric_families


def sample_values(text: str, **labels: str) -> dict[str, float]:
    """Return the value by name of each sample that has exactly these labels."""
    families = text_string_to_metric_families(text)
    return {sample.name: sample.value for family in families for sample in family.samples if sample.labels == labels}
