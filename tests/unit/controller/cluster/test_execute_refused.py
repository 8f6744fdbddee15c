"""An action refused by a policy or a quota does not block independent actions."""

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
    CreatePod,
    DeletePod,
    GrowClaim,
    IssueCertificates,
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
from matriarch.kube.errors import ApiError, Forbidden, WebhookUnavailable, from_response
from tests.unit.support.cluster_world import new_cluster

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
WEBHOOK_MESSAGE = (
    'Internal error occurred: failed calling webhook "x.example": failed to call webhook: Post "https://x"'
)
WEBHOOK_DOWN = from_response(500, {"reason": "InternalError", "message": WEBHOOK_MESSAGE}, doing="POST")


async def execute_plan(
    monkeypatch: pytest.MonkeyPatch, refused: Action, *existing: Ref, error: Exception = QUOTA
) -> tuple[list[Action], ApiError | None, ApiError | None]:
    """Return the executed actions, the returned error and the raised error."""
    executed: list[Action] = []

    async def step(action: Action, _: object, __: object, memory: SavedState) -> SavedState:
        if action == refused:
            raise error
        executed.append(action)
        return memory

    monkeypatch.setattr(execute, "execute_action", step)
    present = (*existing, Ref("PersistentVolumeClaim", "orders-2"))
    desired = {a.ref: {} for a in ALL if isinstance(a, Apply)}
    view: Any = SimpleNamespace(
        existing={key: {} for key in present}, wanted=desired, blueprint=SimpleNamespace(name="orders")
    )
    plan = Plan(ALL, Verdict(Readiness.WORKING, "Scaling", ""), SavedState())
    try:
        return executed, (await execute.execute(plan, view, SimpleNamespace()))[1], None  # type: ignore[arg-type]
    except Forbidden as e:
        return executed, None, e


@pytest.mark.parametrize("refused", [ALL[1], ALL[2], ALL[3], ALL[4]])
async def test_other_actions_run_and_refusal_is_returned(monkeypatch: pytest.MonkeyPatch, refused: Action) -> None:
    executed, returned, raised = await execute_plan(monkeypatch, refused)
    assert set(executed) == set(ALL) - {refused}
    assert raised is None
    assert "exceeded quota" in str(returned)


async def test_unavailable_pod_webhook_blocks_no_other_action(monkeypatch: pytest.MonkeyPatch) -> None:
    executed, returned, raised = await execute_plan(monkeypatch, CreatePod("orders-2"), error=WEBHOOK_DOWN)
    assert GrowClaim("orders-1") in executed
    assert (returned, raised) == (WEBHOOK_DOWN, None)


async def test_unavailable_webhook_is_not_reported_as_refused_expansion(monkeypatch: pytest.MonkeyPatch) -> None:
    assert isinstance((await execute_plan(monkeypatch, ALL[4]))[1], execute.ExpansionRejected)
    assert (await execute_plan(monkeypatch, ALL[4], error=WEBHOOK_DOWN))[1] is WEBHOOK_DOWN


async def test_pod_is_not_created_without_its_role(monkeypatch: pytest.MonkeyPatch) -> None:
    executed, _, raised = await execute_plan(monkeypatch, ALL[0])
    assert CreatePod("orders-2") not in executed
    assert raised is not None
    executed, returned, _ = await execute_plan(monkeypatch, ALL[0], ROLE)  # the earlier Role still exists
    assert CreatePod("orders-2") in executed
    assert returned is not None


@pytest.mark.parametrize(
    "action",
    [
        Label(Ref("Secret", "orders-app")),
        IssueCertificates(CertificatePlan(issue=("orders-4-tls",))),
        MakePassword("orders-app"),
        Remove(Ref("PodDisruptionBudget", "orders")),
    ],
)
async def test_refusal_does_not_block_replacing_lost_pod(action: Action) -> None:
    """At most one instance depends on each of these actions, except in a new cluster."""
    view: Any = SimpleNamespace(authority={}, lease=object())
    assert execute._is_non_blocking(action, view)
    assert not execute._is_non_blocking(action, SimpleNamespace(authority=None, lease=None))  # type: ignore[arg-type]


async def test_secrets_wait_for_hung_webhook_concurrently(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each object can take 30 s, and a reconcile has one minute to reach the lost Pod."""
    secrets = (IssueCertificates(CertificatePlan(refresh=("orders-1-tls",))), MakePassword("orders-app"), Apply(APP))
    barrier = asyncio.Barrier(len(secrets))
    executed = list[Action]()

    async def step(action: Action, *_: object) -> SavedState:
        if action not in secrets:
            executed.append(action)
            return SavedState()
        async with asyncio.timeout(5):
            await barrier.wait()
        raise WEBHOOK_DOWN

    monkeypatch.setattr(execute, "execute_action", step)
    view: Any = SimpleNamespace(
        existing={APP: {}, VOLUME: {}},
        wanted={APP: {}},
        blueprint=SimpleNamespace(name="orders"),
        authority={"kind": "Secret"},
        lease=object(),
    )
    plan = Plan((*secrets, CreatePod("orders-2")), Verdict(Readiness.WORKING, "Scaling", ""), SavedState())
    assert (await execute.execute(plan, view, SimpleNamespace()))[1] is WEBHOOK_DOWN  # type: ignore[arg-type]
    assert executed == [CreatePod("orders-2")]


async def test_certificates_are_applied_concurrently_and_independently(monkeypatch: pytest.MonkeyPatch) -> None:
    barrier = asyncio.Barrier(3)
    written = list[str]()

    async def leaf(secret: str, *_: object, **__: object) -> None:
        async with asyncio.timeout(5):
            await barrier.wait()
        if secret == "orders-1-tls":
            raise WEBHOOK_DOWN
        written.append(secret)

    monkeypatch.setattr(certificates, "_leaf", leaf)
    plan = CertificatePlan(issue=("orders-1-tls", "orders-2-tls"), refresh=("orders-3-tls",))
    with pytest.raises(WebhookUnavailable):
        await certificates.apply_certificate_plan(plan, SimpleNamespace(blueprint=None), SimpleNamespace())  # type: ignore[arg-type]
    assert sorted(written) == ["orders-2-tls", "orders-3-tls"]


async def test_writes_wait_long_enough_for_webhook_timeout() -> None:
    """The API server reports it after up to 30 s. Reads call no webhook, so they keep the short timeout."""
    requests = 0

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal requests
        await reader.readuntil(b"\r\n\r\n")
        requests += 1
        await asyncio.sleep(0.3)
        writer.write(
            b"HTTP/1.1 500 Error\r\nContent-Length: %d\r\n\r\n%s" % (len(WEBHOOK_MESSAGE), WEBHOOK_MESSAGE.encode())
        )
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    connection = Connection(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}", None, Credentials())
    kube = Kube(connection, timeout=0.1, writes=10)
    with pytest.raises(Unavailable, match="no answer within"):
        await kube.get("Secret", "prod", "orders-app")
    with pytest.raises(WebhookUnavailable):
        await kube.apply_new({"kind": "Secret", "metadata": {"name": "orders-app", "namespace": "prod"}}, manager="m")
    assert requests == 2, "a retry would take just as long"
    await kube.close()
    server.close()


async def test_refusal_to_protect_ca_secret_is_returned_not_raised() -> None:
    class Kube:
        async def patch(self, *_: object) -> None:
            raise QUOTA

    present = {"kind": "Secret", "metadata": {"name": "orders-ca", "namespace": "prod", "labels": {"a": "b"}}}
    # a minimal fake
    assert await encryption_key.protect_from_pruning(Kube(), present, {"a": "b"}) is QUOTA  # type: ignore[arg-type]


@pytest.mark.parametrize("refused", [True, False])
async def test_password_event_is_recorded_only_after_success(monkeypatch: pytest.MonkeyPatch, *, refused: bool) -> None:
    events: list[str] = []

    async def record(_: object, reason: str, *__: object, **___: object) -> None:
        events.append(reason)

    async def apply(*_: object) -> None:
        if refused:
            raise QUOTA

    monkeypatch.setattr(actions, "_apply", apply)
    monkeypatch.setattr(actions, "credentials", lambda *_: {})
    orders = new_cluster(3)
    orders.settle()
    plan = decide(replace(orders.facts(), passwords=("orders-app",)), orders.now)
    blueprint = SimpleNamespace(
        name="orders", namespace="prod", app_secret=APP.name, superuser_secret="orders-superuser"
    )
    view: Any = SimpleNamespace(blueprint=blueprint, authority={"kind": "Secret"}, lease=object(), resource={})
    env: Any = SimpleNamespace(recorder=SimpleNamespace(record=record))
    assert (await execute.execute(plan, view, env))[1] is (QUOTA if refused else None)
    assert events == ([] if refused else ["PasswordMade"])


@pytest.mark.parametrize(
    ("present", "is_deleted"),
    [((APP, TLS, VOLUME), True), ((APP, TLS), False), ((APP, VOLUME), False), ((TLS, VOLUME), False)],
)
async def test_pod_is_not_deleted_if_replacement_could_not_start(
    monkeypatch: pytest.MonkeyPatch, present: tuple[Ref, ...], *, is_deleted: bool
) -> None:
    """For example, its claim was force-deleted and a quota refuses a new one."""
    assert await _deletes_pod(monkeypatch, present) is is_deleted


async def test_foreign_credentials_secret_does_not_block_update(monkeypatch: pytest.MonkeyPatch) -> None:
    """The Secret's owner may never release the name."""
    assert await _deletes_pod(monkeypatch, (TLS, VOLUME), taken=(APP,))


async def _deletes_pod(monkeypatch: pytest.MonkeyPatch, present: tuple[Ref, ...], taken: tuple[Ref, ...] = ()) -> bool:
    """Return whether a rolling update deletes the Pod of orders-2."""
    deleted: list[str] = []

    async def delete(_: str, __: str, name: str, **___: object) -> None:
        deleted.append(name)

    async def succeed(*_: object, **__: object) -> bool:
        return True

    monkeypatch.setattr(actions, "_new_pod", lambda *_: {})
    monkeypatch.setattr(actions, "_try_start_replacement", succeed)
    blueprint = SimpleNamespace(
        name="orders", namespace="prod", app_secret=APP.name, superuser_secret="orders-superuser"
    )
    view: Any = SimpleNamespace(
        existing={ref: {"metadata": {"uid": "u"}} for ref in present},
        facts=SimpleNamespace(taken=taken),
        blueprint=blueprint,
        resource={},
    )
    env: Any = SimpleNamespace(
        kube=SimpleNamespace(create=succeed, delete=delete), recorder=SimpleNamespace(record=succeed)
    )
    await actions.execute_action(DeletePod("orders-2", "p", "rolling update", replaced=True), view, env, SavedState())
    return deleted == ["orders-2"]
