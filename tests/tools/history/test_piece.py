"""A round's faults are injected and undone on schedule, even after errors."""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from bench.history import piece as pieces
from bench.history.faults import Fault
from bench.history.piece import Piece, _Span
from bench.history.schedule import Injection, Round
from dev.host import DevError


@dataclass
class Place:
    instance: str


class ClusterSnapshot:
    def named(self, role: str) -> list[Place]:
        return [Place(f"the-{role}")]


@pytest.fixture
def events() -> list[str]:
    return []


def fault(name: str, events: list[str], *, strike: Exception | None = None, undo: Exception | None = None) -> Fault:
    def undone() -> None:
        events.append(f"{name} undone")
        if undo:
            raise undo

    def inject(_: Any, place: Any, __: random.Random) -> Callable[[], None]:
        if strike:
            raise strike
        events.append(f"{name} at {place.instance}")
        return undone

    return Fault(name, "", inject)


def run(monkeypatch: pytest.MonkeyPatch, faults: list[Fault], *injections: Injection) -> Piece:
    monkeypatch.setattr(pieces, "FAULTS", {f.name: f for f in faults})
    piece = Piece(None, None, Path(), random.Random(1))  # type: ignore[arg-type]  # both are unused
    span = _Span(Round(injections), 0)
    piece.spans.append(span)
    piece._inject_faults(ClusterSnapshot(), span)  # type: ignore[arg-type]
    return piece


def test_faults_are_injected_and_undone_on_schedule(monkeypatch: pytest.MonkeyPatch, events: list[str]) -> None:
    faults = [fault("a", events), fault("b", events)]
    piece = run(monkeypatch, faults, Injection("a", "primary", 0.0, 0.1), Injection("b", "replica", 0.02, 0.02))
    assert events == ["a at the-primary", "b at the-replica", "b undone", "a undone"]
    assert piece.spans[0].injected == ["a at the-primary (primary) for 0.1 s", "b at the-replica (replica) for 0.0 s"]


def test_failed_injection_is_recorded_and_the_other_fault_is_undone(
    monkeypatch: pytest.MonkeyPatch, events: list[str]
) -> None:
    faults = [fault("a", events), fault("b", events, strike=DevError("no such process"))]
    piece = run(monkeypatch, faults, Injection("a", "primary", 0.0, 0.05), Injection("b", "replica", 0.0, 0.0))
    assert events == ["a at the-primary", "a undone"]
    assert piece.spans[0].injected[1] == "b not struck: no such process"


def test_faults_are_undone_after_an_interrupt(monkeypatch: pytest.MonkeyPatch, events: list[str]) -> None:
    faults = [fault("a", events), fault("b", events, strike=KeyboardInterrupt())]  # type: ignore[arg-type]
    with pytest.raises(KeyboardInterrupt):
        run(monkeypatch, faults, Injection("a", "primary", 0.0, 9.0), Injection("b", "replica", 0.0, 0.0))
    assert events == ["a at the-primary", "a undone"]


def test_failed_undo_does_not_prevent_the_other_undo(monkeypatch: pytest.MonkeyPatch, events: list[str]) -> None:
    faults = [fault("a", events, undo=DevError("the API server does not start")), fault("b", events)]
    with pytest.raises(DevError, match="does not start"):
        run(monkeypatch, faults, Injection("a", "primary", 0.0, 0.02), Injection("b", "replica", 0.0, 0.5))
    assert "b undone" in events


def test_interval_of_allowed_stale_reads_is_recorded(monkeypatch: pytest.MonkeyPatch, events: list[str]) -> None:
    pause = Fault("pause", "", fault("pause", events).strike, stale_reads=True)
    piece = run(
        monkeypatch,
        [pause, fault("a", events)],
        Injection("pause", "primary", 0.0, 0.01),
        Injection("a", "primary", 0, 0),
    )
    ((began, ended),) = piece.stale
    assert ended - began == pytest.approx(0.01e9 + pieces.STALE_AFTER)


def test_instances_are_prepared_one_after_another(monkeypatch: pytest.MonkeyPatch, events: list[str]) -> None:
    def prepare(_: Any, place: Any) -> bool:
        events.append(f"{place.instance} ends something")
        return bool(place.instance == "the-replica")  # the primary is already prepared

    monkeypatch.setattr(pieces, "FAULTS", {"a": replace(fault("a", events), prepare=prepare), "b": fault("b", events)})
    monkeypatch.setattr(pieces, "ClusterSnapshot", type("", (), {"take": lambda *_: ClusterSnapshot()}))
    monkeypatch.setattr(pieces, "wait_until_healthy", lambda _: events.append("whole"))
    monkeypatch.setattr(pieces, "SETTLE_SECONDS", 0.0)
    piece = Piece(None, None, Path(), random.Random(1))  # type: ignore[arg-type]  # both are unused
    load: Any = type("", (), {"flowing": lambda *_, **__: events.append("writes flow")})()
    piece._prepare(Round((Injection("a", "primary", 0.0, 0.0), Injection("b", "replica", 0.0, 0.0))), load)
    assert events == ["the-replica ends something", "whole", "writes flow", "the-primary ends something"]
