"""The Kubernetes client against a real API server: results and errors, watches, leader election and Events."""

from __future__ import annotations

import asyncio
import time
import uuid
from collections.abc import AsyncIterator
from contextlib import aclosing

import pytest

from dev.servers.apiserver import ApiServer
from matriarch.common.errors import Refused, Unavailable
from matriarch.kube.client import Kube, Object
from matriarch.kube.config import connection
from matriarch.kube.errors import Conflict, Forbidden, Invalid, NotFound
from matriarch.kube.events import Recorder
from matriarch.kube.lease import Leadership


@pytest.fixture
async def kube(api_server: ApiServer) -> AsyncIterator[Kube]:
    client = Kube.connect(kubeconfig=api_server.kubeconfig, manager="test")
    yield client
    await client.close()


@pytest.fixture
async def namespace(kube: Kube) -> str:
    name = f"k-{uuid.uuid4().hex[:8]}"
    await kube.create({"kind": "Namespace", "metadata": {"name": name}})
    return name


def config_map(namespace: str, name: str = "a", **data: str) -> Object:
    labels = {"app": "test"}
    return {"kind": "ConfigMap", "metadata": {"name": name, "namespace": namespace, "labels": labels}, "data": data}


@pytest.mark.core
async def test_get_create_and_delete_handle_existing_and_missing_objects(kube: Kube, namespace: str) -> None:
    assert await kube.get("ConfigMap", namespace, "a") is None
    created = await kube.create(config_map(namespace, x="1"))
    assert (created["kind"], created["apiVersion"]) == ("ConfigMap", "v1")
    with pytest.raises(Conflict) as caught:
        await kube.create(config_map(namespace))
    assert caught.value.exists
    assert (await kube.get("ConfigMap", namespace, "a") or {})["data"] == {"x": "1"}
    assert await kube.delete("ConfigMap", namespace, "a")
    assert not await kube.delete("ConfigMap", namespace, "a")


@pytest.mark.core
async def test_replace_requires_the_current_resource_version(kube: Kube, namespace: str) -> None:
    created = await kube.create(config_map(namespace, x="1"))
    await kube.replace({**created, "data": {"x": "2"}})
    with pytest.raises(Conflict) as caught:
        await kube.replace({**created, "data": {"x": "3"}})
    assert not caught.value.exists
    unversioned = {**created, "metadata": {k: v for k, v in created["metadata"].items() if k != "resourceVersion"}}
    with pytest.raises(ValueError, match="without a resourceVersion"):
        await kube.replace(unversioned)


async def test_delete_checks_the_uid_precondition(kube: Kube, namespace: str) -> None:
    created = await kube.create(config_map(namespace))
    with pytest.raises(Conflict):
        await kube.delete("ConfigMap", namespace, "a", uid="another")
    assert await kube.delete("ConfigMap", namespace, "a", uid=created["metadata"]["uid"])


async def test_apply_changes_only_the_fields_of_its_manager(kube: Kube, namespace: str) -> None:
    await kube.apply(config_map(namespace, mine="1", gone="1"), manager="one")
    await kube.apply(config_map(namespace, theirs="1"), manager="two")
    found = await kube.apply(config_map(namespace, mine="2"), manager="one")
    assert found["data"] == {"mine": "2", "theirs": "1"}
    reapplied = await kube.apply(config_map(namespace, mine="2"), manager="one")
    assert reapplied["metadata"]["resourceVersion"] == found["metadata"]["resourceVersion"]


async def test_apply_new_creates_but_never_updates(kube: Kube, namespace: str) -> None:
    created = await kube.apply_new(config_map(namespace, x="1", gone="1"), manager="one")
    assert int(created["metadata"]["resourceVersion"]) > 1
    with pytest.raises(Conflict):
        await kube.apply_new(config_map(namespace, x="2"), manager="two")
    found = await kube.apply(config_map(namespace, x="3"), manager="one")
    assert found["data"] == {"x": "3"}, "a manager must be able to remove the fields that it created"


async def test_patch_removes_with_null(kube: Kube, namespace: str) -> None:
    await kube.create(config_map(namespace, x="1", y="2"))
    found = await kube.patch("ConfigMap", namespace, "a", {"data": {"x": None}})
    assert found["data"] == {"y": "2"}
    with pytest.raises(NotFound):
        await kube.patch("ConfigMap", namespace, "other", {"data": {}})


async def test_list_returns_all_pages(kube: Kube, namespace: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("matriarch.kube.client._PAGE_SIZE", 3)
    for i in range(7):
        await kube.create(config_map(namespace, f"c{i}"))
    found = await kube.list("ConfigMap", namespace, {"app": "test"})
    assert sorted(o["metadata"]["name"] for o in found) == [f"c{i}" for i in range(7)]
    assert {o["kind"] for o in found} == {"ConfigMap"}
    assert await kube.list("ConfigMap", namespace, {"app": "other"}) == []
    assert len(await kube.list("ConfigMap", None, {"app": ""})) >= 7


async def test_invalid_object_error_names_the_field(kube: Kube, namespace: str) -> None:
    with pytest.raises(Invalid, match="name"):
        await kube.create(config_map(namespace, "UPPER"))


async def test_a_call_that_takes_too_long_has_an_unknown_outcome(kube: Kube, namespace: str) -> None:
    started = time.monotonic()
    with pytest.raises(Unavailable, match="no answer within"):
        await kube.get("ConfigMap", namespace, "a", timeout=0.0001)
    assert time.monotonic() - started < 5


async def test_account_without_permissions_is_forbidden(kube: Kube, api_server: ApiServer, namespace: str) -> None:
    server = connection(api_server.kubeconfig)
    account = await kube.create({"kind": "ServiceAccount", "metadata": {"name": "nobody", "namespace": namespace}})
    assert account
    client = Kube(server)
    try:
        await client.get("ConfigMap", namespace, "a")
        client._session.headers.update({"Impersonate-User": "nobody"})  # type: ignore[union-attr]  # opened by the call above
        with pytest.raises(Forbidden, match="cannot get"):
            await client.get("ConfigMap", namespace, "a")
    finally:
        await client.close()


async def test_missing_kubeconfig_error_names_the_variable_to_set(tmp_path: object) -> None:
    with pytest.raises(Refused, match="KUBECONFIG"):
        Kube.connect(kubeconfig=f"{tmp_path}/none")


class TestWatch:
    async def test_lists_first_and_follows(self, kube: Kube, namespace: str) -> None:
        await kube.create(config_map(namespace, "old"))
        events = asyncio.Queue[tuple[str, str]]()
        task = asyncio.create_task(_queue_events(kube, namespace, events))
        assert await _next_event(events) == ("ADDED", "old")
        await kube.create(config_map(namespace, "new"))
        assert await _next_event(events) == ("ADDED", "new")
        await kube.patch("ConfigMap", namespace, "new", {"data": {"x": "1"}})
        assert await _next_event(events) == ("MODIFIED", "new")
        await kube.delete("ConfigMap", namespace, "old")
        assert await _next_event(events) == ("DELETED", "old")
        await _cancel(task)

    async def test_filters_by_name(self, kube: Kube, namespace: str) -> None:
        await kube.create(config_map(namespace, "a"))
        await kube.create(config_map(namespace, "b"))
        watch = kube.watch("ConfigMap", namespace, name="b")
        event, obj = await anext(watch)
        assert (event, obj["metadata"]["name"], obj["kind"]) == ("ADDED", "b", "ConfigMap")
        await watch.aclose()  # type: ignore[attr-defined]  # it is a generator

    async def test_survives_a_restart_of_the_api_server(
        self, kube: Kube, namespace: str, api_server: ApiServer
    ) -> None:
        await kube.create(config_map(namespace, "before"))
        events = asyncio.Queue[tuple[str, str]]()
        task = asyncio.create_task(_queue_events(kube, namespace, events))
        assert await _next_event(events) == ("ADDED", "before")
        await asyncio.to_thread(api_server.stop)
        with pytest.raises(Unavailable):
            await kube.get("ConfigMap", namespace, "before")
        assert kube.is_unavailable
        await asyncio.to_thread(api_server.start)
        await kube.delete("ConfigMap", namespace, "before")
        await kube.create(config_map(namespace, "after"))
        assert await _next_event(events) == ("DELETED", "before")
        assert await _next_event(events) == ("ADDED", "after")
        assert not kube.is_unavailable
        await _cancel(task)

    async def test_a_version_that_is_too_old_lists_again(
        self, kube: Kube, namespace: str, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        """Differences are delivered as events, including a deletion that the watch missed."""
        await kube.create(config_map(namespace, "gone"))
        await kube.create(config_map(namespace, "stays"))
        events = asyncio.Queue[tuple[str, str]]()
        real = kube.stream
        streams = 0

        async def stream(*args: object, **kwargs: object) -> AsyncIterator[bytes]:
            nonlocal streams
            streams += 1
            if streams == 1:
                await kube.delete("ConfigMap", namespace, "gone")
                await kube.create(config_map(namespace, "new"))
                yield b'{"type": "ERROR", "object": {"kind": "Status", "code": 410, "reason": "Expired"}}'
                return
            async with aclosing(real(*args, **kwargs)) as lines:  # type: ignore[arg-type, type-var]  # passed through
                async for line in lines:
                    yield line

        monkeypatch.setattr(kube, "stream", stream)
        task = asyncio.create_task(_queue_events(kube, namespace, events))
        first = {await _next_event(events), await _next_event(events)}
        assert first == {("ADDED", "gone"), ("ADDED", "stays")}
        assert {await _next_event(events), await _next_event(events)} == {("DELETED", "gone"), ("ADDED", "new")}
        await kube.delete("ConfigMap", namespace, "stays")
        assert await _next_event(events) == ("DELETED", "stays")
        assert streams == 2
        await _cancel(task)

    async def test_inactive_stream_times_out(self, kube: Kube, namespace: str) -> None:
        _, version = await kube.list_with_version("ConfigMap", namespace)
        lines = kube.stream("ConfigMap", namespace, {"resourceVersion": version}, inactivity=0.5)
        started = time.monotonic()
        with pytest.raises(Unavailable):
            await anext(lines)
        assert time.monotonic() - started < 10


async def _queue_events(kube: Kube, namespace: str, seen: asyncio.Queue[tuple[str, str]]) -> None:
    async for event, obj in kube.watch("ConfigMap", namespace, labels={"app": "test"}):
        seen.put_nowait((event, obj["metadata"]["name"]))


async def _next_event(seen: asyncio.Queue[tuple[str, str]]) -> tuple[str, str]:
    return await asyncio.wait_for(seen.get(), 30)


async def _cancel(task: asyncio.Task[None]) -> None:
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


class TestLeadership:
    async def test_standby_takes_over_immediately_after_a_clean_exit(self, kube: Kube, namespace: str) -> None:
        one, two = (Leadership(kube, namespace, "lock", i, duration=30.0) for i in ("one", "two"))
        order: list[str] = []
        release = asyncio.Event()
        acquired = asyncio.Event()

        async def lead(candidate: Leadership, until: asyncio.Event | None) -> None:
            async with candidate.held():
                order.append(candidate.identity)
                acquired.set()
                if until is not None:
                    await until.wait()

        first = asyncio.create_task(lead(one, release))
        await acquired.wait()
        second = asyncio.create_task(lead(two, None))
        await asyncio.sleep(1.5)
        assert order == ["one"]
        release.set()
        await asyncio.wait_for(asyncio.gather(first, second), 10)  # well below the Lease duration of 30 s
        assert order == ["one", "two"]
        lease = await kube.get("Lease", namespace, "lock")
        assert lease is not None
        assert not lease["spec"].get("holderIdentity")

    @pytest.mark.parametrize("own_duration", [1.5, 45.0])
    async def test_a_standby_waits_for_the_duration_of_the_dead_leader(
        self, kube: Kube, namespace: str, own_duration: float
    ) -> None:
        """During an upgrade or a downgrade, the two have different durations."""
        dead = Leadership(kube, namespace, "lock", "dead", duration=3.0)
        await dead._acquire()
        started = time.monotonic()
        async with Leadership(kube, namespace, "lock", "next", duration=own_duration, give_up=lambda: None).held():
            waited = time.monotonic() - started
            assert (await kube.get("Lease", namespace, "lock"))["spec"]["leaseDurationSeconds"] == round(own_duration)
        assert 2.5 <= waited < 15

    async def test_leader_that_cannot_renew_gives_up_before_the_lease_expires(
        self, kube: Kube, namespace: str, api_server: ApiServer
    ) -> None:
        """This holds even if its event loop is blocked, as by garbage collection or swapping."""
        gave_up: list[float] = []
        leader = Leadership(
            kube, namespace, "lock", "me", duration=3.0, give_up=lambda: gave_up.append(time.monotonic())
        )
        await leader._acquire()
        started = time.monotonic()
        async with leader.held():
            while not gave_up and time.monotonic() - started < 10:
                time.sleep(0.05)  # noqa: ASYNC251 - the loop is meant to hang
        assert gave_up
        assert gave_up[0] - started < 3.0

    async def test_leader_gives_up_when_another_process_takes_the_lease(self, kube: Kube, namespace: str) -> None:
        gave_up = asyncio.Event()
        leader = Leadership(kube, namespace, "lock", "me", duration=5.0, give_up=gave_up.set)
        async with leader.held():
            await kube.patch("Lease", namespace, "lock", {"spec": {"holderIdentity": "other"}})
            await asyncio.wait_for(gave_up.wait(), 10)

    async def test_label_added_to_the_lease_does_not_end_leadership(self, kube: Kube, namespace: str) -> None:
        gave_up = asyncio.Event()
        leader = Leadership(kube, namespace, "lock", "me", duration=9.0, give_up=gave_up.set)
        async with leader.held():
            written = leader.renew_time
            await kube.patch("Lease", namespace, "lock", {"metadata": {"labels": {"x": "y"}}})
            async with asyncio.timeout(30):
                while leader.renew_time == written:  # noqa: ASYNC110 - there is no event for a renewal
                    await asyncio.sleep(0.1)
        assert not gave_up.is_set()

    @pytest.mark.parametrize(
        ("change", "holder"),
        [
            pytest.param({"renewTime": "2030-01-01T00:00:00.000000Z"}, "", id="a renewal whose reply was not read"),
            pytest.param({"holderIdentity": "other"}, "other", id="a takeover"),
        ],
    )
    async def test_a_lease_that_changed_just_before_the_exit_is_released_only_by_its_holder(
        self, kube: Kube, namespace: str, change: dict[str, str], holder: str
    ) -> None:
        async with Leadership(kube, namespace, "lock", "me", duration=300.0).held():
            await kube.patch("Lease", namespace, "lock", {"spec": change})
        lease = await kube.get("Lease", namespace, "lock")
        assert lease["spec"].get("holderIdentity", "") == holder


class TestEvents:
    async def test_repeats_are_counted_in_one_event(
        self, kube: Kube, namespace: str, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr("matriarch.kube.events.INTERVAL", 0.0)
        subject = await kube.create(config_map(namespace))
        recorder = Recorder(kube, "test")
        for _ in range(3):
            await recorder.record(subject, "Tested", "It was tested.", kind="Normal")
        await Recorder(kube, "test").record(subject, "Tested", "It was tested.", kind="Normal")  # another process
        await recorder.record(subject, "Tested", "Something else.", kind="Warning")
        events = [e for e in await kube.list("Event", namespace) if e["reason"] == "Tested"]
        assert sorted((e["message"], e["count"], e["type"]) for e in events) == [
            ("It was tested.", 4, "Normal"),
            ("Something else.", 1, "Warning"),
        ]
        assert {e["involvedObject"]["uid"] for e in events} == {subject["metadata"]["uid"]}

    async def test_the_api_server_is_not_flooded(self, kube: Kube, namespace: str) -> None:
        subject = await kube.create(config_map(namespace))
        recorder = Recorder(kube, "test")
        for _ in range(50):
            await recorder.record(subject, "Often", "Again and again.", kind="Normal")
        (event,) = [e for e in await kube.list("Event", namespace) if e["reason"] == "Often"]
        assert event["count"] == 1

    async def test_recording_never_fails_the_caller(self, kube: Kube) -> None:
        subject = {"kind": "ConfigMap", "metadata": {"name": "a", "namespace": "no-such-namespace", "uid": "u"}}
        await Recorder(kube, "test").record(subject, "Lost", "Nobody reads this.", kind="Normal")
