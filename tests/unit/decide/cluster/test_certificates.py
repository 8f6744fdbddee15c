"""Which certificates are due for renewal, and that every Pod can verify its peers at each step of a rotation."""

from __future__ import annotations

import base64
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from matriarch.common import pki
from matriarch.common.certificates import CA_LIFETIME, LEAF_LIFETIME, Certificate
from matriarch.controller.cluster.credentials import certificates
from matriarch.controller.cluster.view import ClusterView
from matriarch.decide.cluster.certificates import (
    CA_PUBLICATION_PERIOD,
    CaRotationStep,
    CertificateAuthority,
    Leaf,
    plan_certificates,
)
from matriarch.decide.cluster.facts import Ref
from tests.support.blueprints import blueprint

NOW = datetime(2026, 1, 1, tzinfo=UTC)
HOSTS = frozenset({"orders-1"})


def certificate(name: str, issuer: str, issued: datetime, life: timedelta) -> Certificate:
    return Certificate(name, name, issuer, HOSTS, issued, issued + life)


def make_ca(issued: datetime = NOW) -> CertificateAuthority:
    return CertificateAuthority(certificate("ca1", "", issued, CA_LIFETIME), usable=True)


def leaf(issued: datetime = NOW, issuer: str = "ca1", **more: object) -> Leaf:
    bundle = frozenset({"ca1"})
    # fields by name
    return replace(Leaf("orders-1-tls", HOSTS, certificate("l", issuer, issued, LEAF_LIFETIME), bundle), **more)  # type: ignore[arg-type]


def test_new_cluster_gets_a_ca_and_all_certificates() -> None:
    plan = plan_certificates(None, [Leaf("a", HOSTS), Leaf("b", HOSTS)], NOW)
    assert (plan.authority, plan.issue) == (CaRotationStep.MAKE, ("a", "b"))


def test_valid_certificates_are_left_alone() -> None:
    plan = plan_certificates(make_ca(), [leaf()], NOW + timedelta(days=59))
    assert (plan.authority, plan.issue, plan.refresh) == (None, (), ())


@pytest.mark.parametrize(
    "bad",
    [
        leaf(issued=NOW - LEAF_LIFETIME * 2 / 3),
        leaf(issuer="other"),
        leaf(hosts=frozenset({"orders-1", "new"})),
        leaf(certificate=None),
    ],
)
def test_a_leaf_that_is_due_wrong_or_missing_is_issued(bad: Leaf) -> None:
    assert plan_certificates(make_ca(), [bad], NOW).issue == ("orders-1-tls",)


@pytest.mark.parametrize("stale", [leaf(bundle=frozenset()), leaf(whole=False)])
def test_leaf_with_a_stale_trust_bundle_is_refreshed_and_keeps_its_key(stale: Leaf) -> None:
    plan = plan_certificates(make_ca(), [stale], NOW)
    assert (plan.issue, plan.refresh) == ((), ("orders-1-tls",))


def test_replacement_for_a_deleted_ca_is_published_before_it_signs() -> None:
    """Kubelets deliver Secrets at different times, and no Pod may be shown a certificate that it cannot verify yet."""
    lost = plan_certificates(None, [leaf(), Leaf("new", HOSTS)], NOW)
    assert (lost.authority, lost.issue, lost.refresh) == (CaRotationStep.MAKE, ("new",), ("orders-1-tls",))
    former = make_ca(NOW - LEAF_LIFETIME).current
    issued = CertificateAuthority(certificate("ca2", "", NOW, CA_LIFETIME), usable=True, previous=former)
    trusting_leaf = leaf(bundle=frozenset({"ca1", "ca2"}), issued=NOW - timedelta(days=70))
    soon = plan_certificates(issued, [trusting_leaf], NOW + CA_PUBLICATION_PERIOD / 2)
    assert (soon.authority, soon.issue, soon.refresh) == (None, (), ())
    assert plan_certificates(issued, [trusting_leaf], NOW + CA_PUBLICATION_PERIOD).issue == ("orders-1-tls",)
    assert plan_certificates(issued, [leaf(issuer="other")], NOW).issue == ("orders-1-tls",), (
        "no Pod trusts that issuer"
    )


def test_ca_deleted_twice_in_a_day_keeps_the_issuer_of_current_certificates_trusted() -> None:
    view = ClusterView({}, NOW, blueprint(), None, {}, {})  # type: ignore[arg-type]  # facts are unused
    first, second = (pki.create_ca("orders", "prod", NOW) for _ in range(2))
    current_leaf = pki.issue(first, "orders-1", ["orders-1"], NOW, server=True)
    data = {"tls.crt": current_leaf.certificate, "ca.crt": second.certificate + first.certificate, "heartbeat.key": "h"}
    encoded = {key: base64.b64encode(text.encode()).decode() for key, text in data.items()}
    view.existing[Ref("Secret", "orders-1-tls")] = {"data": encoded}
    after = certificates.next_ca_secret(CaRotationStep.MAKE, view, NOW)
    assert (after["previous.crt"], after["heartbeat.key"]) == (first.certificate, "h")
    assert pki.fingerprints(after["ca.crt"]) >= pki.fingerprints(first.certificate)


def test_unreadable_ca_is_never_replaced_silently() -> None:
    plan = plan_certificates(replace(make_ca(), usable=False), [leaf()], NOW)
    assert plan.broken
    assert (plan.authority, plan.issue) == (None, ())


@dataclass
class Rotation:
    """A cluster whose Secrets follow the plans; `loaded` is what each pod's agent last took from its Secret."""

    now: datetime = NOW
    serial: int = 1
    ca: CertificateAuthority = field(default_factory=make_ca)
    secrets: dict[str, Leaf] = field(default_factory=dict)
    loaded: dict[str, Leaf] = field(default_factory=dict)

    def trusted(self) -> frozenset[str]:
        return frozenset(c.fingerprint for c in (self.ca.current, self.ca.next, self.ca.previous) if c)

    def step(self) -> None:
        plan = plan_certificates(self.ca, self.secrets.values(), self.now)
        match plan.authority:
            case CaRotationStep.PREPARE:
                self.serial += 1
                issued = certificate(f"ca{self.serial}", "", self.now, CA_LIFETIME)
                self.ca = replace(self.ca, next=issued)
            case CaRotationStep.SWITCH:
                self.ca = replace(self.ca, current=self.ca.next, next=None, previous=self.ca.current)
            case CaRotationStep.DROP:
                self.ca = replace(self.ca, previous=None)
        assert self.ca.current is not None
        for name in (*plan.issue, *plan.refresh):
            old = self.secrets[name]
            issued = certificate(f"{name}{self.now}", self.ca.current.key_id, self.now, LEAF_LIFETIME)
            current = old.certificate if name in plan.refresh else issued
            self.secrets[name] = replace(old, certificate=current, bundle=self.trusted())

    def check(self) -> None:
        """Check that every Pod can verify every other Pod's certificate."""
        for server in self.loaded.values():
            assert server.certificate is not None
            assert server.certificate.not_after > self.now
            for client in self.loaded.values():
                assert server.certificate.issuer_key_id in client.bundle


@settings(max_examples=25, deadline=None, phases=[Phase.explicit, Phase.generate])  # long lists shrink for ever
@given(st.lists(st.tuples(st.integers(1, 20), st.booleans()), min_size=200, max_size=260))
def test_rotation_never_breaks_trust_between_pods(days: list[tuple[int, bool]]) -> None:
    """The simulation spans a CA rotation, with Pods that load their Secret within a day."""
    rotation = Rotation()
    rotation.ca = make_ca(NOW - CA_LIFETIME * 2 / 3 + timedelta(days=100))
    for name in ("a", "b"):
        issued = certificate(name, "ca1", NOW, LEAF_LIFETIME)
        rotation.secrets[name] = Leaf(name, HOSTS, issued, frozenset({"ca1"}))
    rotation.loaded = dict(rotation.secrets)
    for count, twice in days:
        rotation.now += timedelta(days=count)
        for _ in range(2 if twice else 1):
            rotation.step()
            rotation.check()
        rotation.loaded = dict(rotation.secrets)
        rotation.check()
    assert rotation.serial > 1
    assert rotation.ca.current is not None
    assert rotation.ca.current.fingerprint != "ca1"


def test_next_ca_does_not_sign_before_every_pod_trusts_it() -> None:
    following = certificate("ca2", "", NOW, CA_LIFETIME)
    waiting = replace(make_ca(), next=following)
    both = frozenset({"ca1", "ca2"})
    later = NOW + CA_PUBLICATION_PERIOD
    assert plan_certificates(waiting, [leaf(bundle=both)], NOW + CA_PUBLICATION_PERIOD / 2).authority is None
    assert plan_certificates(waiting, [leaf()], later).authority is None
    assert plan_certificates(waiting, [leaf(bundle=both)], later).authority is CaRotationStep.SWITCH
