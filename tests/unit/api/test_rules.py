"""The Python twins of the CEL rules return exactly the API server's messages."""

from __future__ import annotations

from decimal import Decimal
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dev.generate.files import KINDS
from matriarch.api.cluster.major_upgrade import VERSION_IS_NOT_LOWERED
from matriarch.api.cluster.postgresql_rules import LOCALE_IS_IMMUTABLE
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.model import Model, Resource, refusals
from matriarch.common.units import quantity
from matriarch.postgres.config.reserved_parameters import IN_FORCE, OWNED, refusal
from tests.specs.api_cases import BAD, GOOD
from tests.specs.api_manifests import InvalidManifest, manifest

MODELS: dict[str, type[Resource]] = {m.__name__: m for m in KINDS}


@pytest.mark.parametrize("case", [b for b in BAD if b.twin], ids=lambda b: b.what)
def test_invalid_spec_is_refused_with_api_server_message(case: InvalidManifest) -> None:
    found = refusals(MODELS[case.kind].model_validate(manifest(case.kind, case.change, case.name)))
    assert found == [f"{case.field}: {case.message}"]


@pytest.mark.parametrize(("what", "kind", "change"), GOOD, ids=lambda v: v if isinstance(v, str) else "")
def test_valid_spec_is_accepted(what: str, kind: str, change: dict[str, Any]) -> None:
    del what
    assert refusals(MODELS[kind].model_validate(manifest(kind, change))) == []


@pytest.mark.parametrize("name", sorted(OWNED.keys() - IN_FORCE.keys()))
def test_a_managed_parameter_without_a_fixed_value_is_refused_by_name(name: str) -> None:
    cluster = DatabaseCluster.model_validate(manifest("DatabaseCluster", {"parameters": {name: "x"}}))
    assert refusals(cluster) == [f"spec.parameters: {refusal(name)}"]


def _rules(model: type[Model], seen: set[type[Model]]) -> list[Any]:
    if model in seen:
        return []
    seen.add(model)
    found = list(model.rules)
    for info in model.model_fields.values():
        for part in _models(info.annotation):
            found += _rules(part, seen)
    return found


def _models(annotation: Any) -> list[type[Model]]:
    if isinstance(annotation, type) and issubclass(annotation, Model):
        return [annotation]
    return [m for inner in getattr(annotation, "__args__", ()) for m in _models(inner)]


def test_every_rule_has_a_twin_or_looks_at_the_old_object() -> None:
    rules = [rule for kind in KINDS for rule in _rules(kind, set())]
    assert len(rules) > 120
    for rule in rules:
        assert (rule.broken is None) == ("oldSelf" in rule.cel), rule.cel


def test_every_rule_that_is_not_an_owned_parameter_is_in_the_table() -> None:
    messages = [b.message for b in BAD]
    for kind in KINDS:
        for rule in _rules(kind, set()):
            if "is managed by Matriarch" in rule.message or rule.message in messages:
                continue
            dynamic = rule.message_cel is not None and any(m.startswith(rule.message.split()[0]) for m in messages)
            engine = rule.message.startswith("engine cannot change")  # no second engine to change to exists yet
            needs_status = rule in (LOCALE_IS_IMMUTABLE, VERSION_IS_NOT_LOWERED)  # tested in tests/apiserver
            assert dynamic or engine or needs_status, rule.message


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("10Gi", 10 * 1024**3),
        ("1.5Gi", 3 * 1024**3 // 2),
        ("500m", Decimal("0.5")),
        ("2", 2),
        ("1e3", 1000),
        ("1k", 1000),
        (".5M", 500_000),
        ("100000045675315200u", Decimal("100000045675.3152")),
        ("1n", Decimal("1e-9")),
    ],
)
def test_quantities(text: str, value: object) -> None:
    assert quantity(text) == value


@pytest.mark.parametrize("text", ["", "10GB", "Gi", "1..5", "-1", "1 Gi", "ten", "1Gi\n"])
def test_invalid_quantity_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="is not a quantity"):
        quantity(text)


@given(st.integers(1, 9), st.integers(1, 8))
def test_sync_number_is_below_instances_or_refused(instances: int, number: int) -> None:
    change = {"instances": instances, "replication": {"sync": {"number": number}}}
    cluster = DatabaseCluster.model_validate(manifest("DatabaseCluster", change))
    assert bool(refusals(cluster)) == (number >= instances)
