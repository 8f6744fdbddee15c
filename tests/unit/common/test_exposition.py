"""Prometheus's text format, read back with the official parser."""

import math

import pytest
from prometheus_client.parser import text_string_to_metric_families

from matriarch.common.exposition import Metrics


@pytest.mark.parametrize("label", ["plain", 'a "quote"', "back\\slash\\", "two\nlines", "é}{,="])
@pytest.mark.parametrize("value", [0, -1.5, 1e22, 2**53, math.inf, -math.inf])
def test_a_sample_survives_rendering(label, value):
    metrics = Metrics()
    metrics.add("rows", "Rows.", 7, {"table": label})
    metrics.add("rows", "Rows.", value, {"table": label})
    (family,) = text_string_to_metric_families(metrics.render())
    assert [(sample.labels, sample.value) for sample in family.samples] == [({"table": label}, value)]
