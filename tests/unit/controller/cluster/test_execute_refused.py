"""What a policy or a quota refuses holds up nothing that can do without it."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from matriarch.common.errors import Unavailable
from matriarch.controller.backup import encryption_key
from matriarch.controller.cluster import actions, execute
from matriarch.controller.cluster.credentials import certificates
from matriarch.decide.cluster.actions import (
    Action,
    Apply,
    Certify,
    CreatePod,
    DeletePod,
    GrowClaim,
    Label,
    MakePassword,
    Plan,
    Remove,
)
from matriarch.decide.cluster.certificates import CertificatePlan
from matriarch.decide.cluster.facts import Ref, SavedState
from matriarch.decide.cluster.plan import decide
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.kube.client import Kube
from matriarch.kube.config import Connection, Credentials
from matriarch.kube.errors import ApiError, Forbidden, WebhookUnavailable, from_answer
from tests.unit.support.cluster_world import world

ROLE = Ref("Role", "orders")
POOLERS = Ref("Deployment", "orders-pooler-rw")
ALL = (
    Apply(ROLE),
    Apply(POOLERS),
    Apply(Ref("ConfigMap", "orders-pooler")),
    CreatePod("orders-2"),
    GrowClaim("orders-1"),
)
APP = Ref("Secret", "orders-app")
TLS = Ref("Secret", "orders-2-tls")
VOLUME = Ref("PersistentVolumeClaim", "orders-2")

QUOTA = Forbidden("exceeded quota", status=403, reason="Forbidden")
SAID = 'Internal error occurred: failed calling webhook "x.example": failed to call webhook: Post "https://x"'
AWAY = from_answer(500, {"reason": "InternalError", "message": SAID}, doing="POST")


async def done(
    monkeypatch: pytest.MonkeyPatch, refused: Action, *existing: Ref, error: Exception = QUOTA
) -> tuple[list[Action], ApiError | None, ApiError | None]:
    """What was carried out, what was returned and what was raised."""
    carried: list[Action] = []

    async def step(action: Action, _: object, __: object, memory: SavedState) -> SavedState:
        if action == refused:
            raise error
        carried.append(action)
        return memory

    monkeypatch.setattr(execute, "execute_action", step)
    there = (*existing, Ref("PersistentVolumeClaim", "orders-2"))
    wanted = {a.ref: {} for a in ALL if isinstance(a, Apply)}
    view: Any = SimpleNamespace(
        existing={key: {} for key in there}, wanted=wanted, blueprint=SimpleNamespace(name="orders")
    )
    plan = Plan(ALL, Verdict(Readiness.WORKING, "Scaling", ""), SavedState())
    try:
        return carried, (await execute.execute(plan, view, SimpleNamespace()))[1], None  # type: ignore[arg-type]
    except Forbidden as e:
        return carried, None, e


@pytest.mark.parametrize("refused", [ALL[1], ALL[2], ALL[3], ALL[4]])
async def test_the_rest_is_done_and_the_refusal_is_told(monkeypatch: pytest.MonkeyPatch, refused: Action) -> None:
    carried, told, raised = await done(monkeypatch, refused)
    assert set(carried) == set(ALL) - {refused}
    assert raised is None
    assert "exceeded quota" in str(told)


async def test_a_dead_webhook_for_pods_holds_up_nothing_else(monkeypatch: pytest.MonkeyPatch) -> None:
    carried, told, raised = await done(monkeypatch, CreatePod("orders-2"), error=AWAY)
    assert GrowClaim("orders-1") in carried
    assert (told, raised) == (AWAY, None)


async def test_a_dead_webhook_is_no_volume_that_may_not_grow(monkeypatch: pytest.MonkeyPatch) -> None:
    assert isinstance((await done(monkeypatch, ALL[4]))[1], execute.NotGrown)
    assert (await done(monkeypatch, ALL[4], error=AWAY))[1] is AWAY


async def test_a_pod_is_not_made_without_its_rights(monkeypatch: pytest.MonkeyPatch) -> None:
    carried, _, raised = await done(monkeypatch, ALL[0])
    assert CreatePod("orders-2") not in carried
    assert raised is not None
    carried, told, _ = await done(monkeypatch, ALL[0], ROLE)  # it has those of before
    assert CreatePod("orders-2") in carried
    assert told is not None


@pytest.mark.parametrize(
    "action",
    [
        Label(Ref("Secret", "orders-app")),
        Certify(CertificatePlan(issue=("orders-4-tls",))),
        MakePassword("orders-app"),
        Remove(Ref("PodDisruptionBudget", "orders")),
    ],
)
async def test_what_is_refused_holds_up_no_lost_pod(action: Action) -> None:
    """All or all but one go on without it; in a new cluster there are no others."""
    view: Any = SimpleNamespace(authority={}, lease=object())
    assert execute._is_for_some(action, view)
    assert not execute._is_for_some(action, SimpleNamespace(authority=None, lease=None))  # type: ignore[arg-type]


async def test_for_a_silent_webhook_all_wait_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """It may take 30 s for each object, and a run has a minute to come to the lost Pod."""
    secrets = (Certify(CertificatePlan(refresh=("orders-1-tls",))), MakePassword("orders-app"), Apply(APP))
    together = asyncio.Barrier(len(secrets))
    made = list[Action]()

    async def step(action: Action, *_: object) -> SavedState:
        if action not in secrets:
            made.append(action)
            return SavedState()
        async with asyncio.timeout(5):
            await together.wait()
        raise AWAY

    monkeypatch.setattr(execute, "execute_action", step)
    view: Any = SimpleNamespace(
        existing={APP: {}, VOLUME: {}},
        wanted={APP: {}},
        blueprint=SimpleNamespace(name="orders"),
        authority={"kind": "Secret"},
        lease=object(),
    )
    plan = Plan((*secrets, CreatePod("orders-2")), Verdict(Readiness.WORKING, "Scaling", ""), SavedState())
    assert (await execute.execute(plan, view, SimpleNamespace()))[1] is AWAY  # type: ignore[arg-type]
    assert made == [CreatePod("orders-2")]


async def test_so_do_certificates_and_each_has_its_try(monkeypatch: pytest.MonkeyPatch) -> None:
    together = asyncio.Barrier(3)
    written = list[str]()

    async def leaf(secret: str, *_: object, **__: object) -> None:
        async with asyncio.timeout(5):
            await together.wait()
        if secret == "orders-1-tls":
            raise AWAY
        written.append(secret)

    monkeypatch.setattr(certificates, "_leaf", leaf)
    plan = CertificatePlan(issue=("orders-1-tls", "orders-2-tls"), refresh=("orders-3-tls",))
    with pytest.raises(WebhookUnavailable):
        await certificates.apply_certificate_plan(plan, SimpleNamespace(blueprint=None), SimpleNamespace())  # type: ignore[arg-type]
    assert sorted(written) == ["orders-2-tls", "orders-3-tls"]


async def test_the_server_is_waited_for_until_it_says_that_a_webhook_is_silent() -> None:
    """Which it does after up to 30 s. Who only reads waits for no webhook."""
    asked = 0

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal asked
        await reader.readuntil(b"\r\n\r\n")
        asked += 1
        await asyncio.sleep(0.3)
        writer.write(b"HTTP/1.1 500 Error\r\nContent-Length: %d\r\n\r\n%s" % (len(SAID), SAID.encode()))
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    where = Connection(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}", None, Credentials())
    kube = Kube(where, timeout=0.1, writes=10)
    with pytest.raises(Unavailable, match="no answer within"):
        await kube.get("Secret", "prod", "orders-app")
    with pytest.raises(WebhookUnavailable):
        await kube.apply_new({"kind": "Secret", "metadata": {"name": "orders-app", "namespace": "prod"}}, manager="m")
    assert asked == 2, "another try would take as long again"
    await kube.close()
    server.close()


async def test_an_authority_that_may_not_be_marked_as_kept_holds_up_nothing() -> None:
    class Kube:
        async def patch(self, *_: object) -> None:
            raise QUOTA

    there = {"kind": "Secret", "metadata": {"name": "orders-ca", "namespace": "prod", "labels": {"a": "b"}}}
    assert await encryption_key.protect_from_pruning(Kube(), there, {"a": "b"}) is QUOTA  # type: ignore[arg-type]  # all that is called


@pytest.mark.parametrize("refused", [True, False])
async def test_a_new_password_is_told_when_it_is_there(monkeypatch: pytest.MonkeyPatch, *, refused: bool) -> None:
    told: list[str] = []

    async def record(_: object, reason: str, *__: object, **___: object) -> None:
        told.append(reason)

    async def apply(*_: object) -> None:
        if refused:
            raise QUOTA

    monkeypatch.setattr(actions, "_apply", apply)
    monkeypatch.setattr(actions, "credentials", lambda *_: {})
    orders = world(3)
    orders.settle()
    plan = decide(replace(orders.facts(), passwords=("orders-app",)), orders.now)
    blueprint = SimpleNamespace(name="orders", namespace="prod")
    view: Any = SimpleNamespace(blueprint=blueprint, authority={"kind": "Secret"}, lease=object(), resource={})
    env: Any = SimpleNamespace(recorder=SimpleNamespace(record=record))
    assert (await execute.execute(plan, view, env))[1] is (QUOTA if refused else None)
    assert told == ([] if refused else ["PasswordMade"])


@pytest.mark.parametrize(
    ("there", "goes"),
    [((APP, TLS, VOLUME), True), ((APP, TLS), False), ((APP, VOLUME), False), ((TLS, VOLUME), False)],
)
async def test_no_pod_goes_whose_successor_could_not_begin(
    monkeypatch: pytest.MonkeyPatch, there: tuple[Ref, ...], *, goes: bool
) -> None:
    """Its claim was deleted and its finalizer taken away, and a quota refuses the next one."""
    assert await _went(monkeypatch, there) is goes


async def test_a_stranger_s_credentials_hold_up_no_update(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whoever made that Secret may never give it back."""
    assert await _went(monkeypatch, (TLS, VOLUME), taken=(APP,))


async def _went(monkeypatch: pytest.MonkeyPatch, there: tuple[Ref, ...], taken: tuple[Ref, ...] = ()) -> bool:
    """Whether a rolling update takes the Pod of orders-2 away."""
    gone: list[str] = []

    async def delete(_: str, __: str, name: str, **___: object) -> None:
        gone.append(name)

    async def done(*_: object, **__: object) -> bool:
        return True

    monkeypatch.setattr(actions, "_new_pod", lambda *_: {})
    monkeypatch.setattr(actions, "_begins", done)
    blueprint = SimpleNamespace(name="orders", namespace="prod")
    view: Any = SimpleNamespace(
        existing={ref: {"metadata": {"uid": "u"}} for ref in there},
        facts=SimpleNamespace(taken=taken),
        blueprint=blueprint,
        resource={},
    )
    env: Any = SimpleNamespace(kube=SimpleNamespace(create=done, delete=delete), recorder=SimpleNamespace(record=done))
    await actions.execute_action(DeletePod("orders-2", "p", "rolling update", replaced=True), view, env, SavedState())
    return gone == ["orders-2"]
