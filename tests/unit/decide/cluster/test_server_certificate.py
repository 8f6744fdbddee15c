"""A server never presents a certificate before every Pod trusts its CA, nor after."""

from __future__ import annotations

import pytest

from matriarch.decide.cluster.server_certificate import ServerCertificate, next_certificate


def state(certificate: str, authorities: str) -> ServerCertificate:
    return ServerCertificate(certificate, certificate, tuple(authorities))


@pytest.mark.parametrize(
    "steps",
    [
        pytest.param([state("", ""), state("", "A"), state("a1", "A")], id="first"),
        pytest.param([state("a1", "A"), state("a2", "A")], id="renewal"),
        pytest.param([state("a1", "A"), state("a1", "AB"), state("b1", "BA"), state("b1", "B")], id="other CA"),
        pytest.param([state("a1", "A"), state("", "A"), state("", "")], id="removal"),
    ],
)
def test_steps(steps: list[ServerCertificate]) -> None:
    wanted = steps[-1]
    for current, following in zip(steps, [*steps[1:], wanted], strict=True):
        assert next_certificate(current, wanted, delivered=True) == following
        early = next_certificate(current, wanted, delivered=False)
        assert early.certificate == current.certificate
        assert set(early.authorities) >= set(current.authorities)
