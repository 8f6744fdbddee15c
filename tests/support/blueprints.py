"""A minimal cluster blueprint for tests of the controller."""

from __future__ import annotations

from matriarch.api.cluster.defaults import fill
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.resources.blueprint import Blueprint


def blueprint() -> Blueprint:
    cluster = DatabaseCluster.model_validate(
        {
            "apiVersion": "matriarch.dev/v1alpha1",
            "kind": "DatabaseCluster",
            "metadata": {"name": "orders", "namespace": "prod", "uid": "u", "generation": 1},
            "spec": {"version": "17", "instances": 3, "storage": {"size": "1Gi"}},
        }
    )
    return Blueprint(cluster, fill("orders", cluster.spec), "image")
