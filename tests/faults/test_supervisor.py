"""The supervisor as PID 1 of real namespaces, against processes that die, hang, fork and hide."""

from __future__ import annotations

import fcntl
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from matriarch.agent.clock import boottime
from matriarch.postgres.volume_lock import VolumeLock
from tests.faults.namespaces import (
    AS_USER,
    ENVIRONMENT,
    USER,
    Pod,
    child_pids,
    command_line,
    is_alive,
    is_suspended,
    wait_for,
)

# a postmaster with a backend in a session of its own, as PostgreSQL's backends are
POSTMASTER = ["/bin/sh", "-c", "setsid sleep 1001 & exec sleep 1000"]


@pytest.fixture
def pod(tmp_path: Path) -> Iterator[Pod]:
    pod = Pod(tmp_path / "pod")
    yield pod
    pod.close()


def start_postmaster(pod: Pod) -> tuple[int, int]:
    """Start a fake postmaster. Return the host PIDs of the postmaster and its backend."""
    pod.call("start_postgres", POSTMASTER, {"PATH": "/usr/bin:/bin"})
    postmaster = pod.child("sleep 1000")
    return postmaster, wait_for(lambda: child_pids(postmaster))[0]


def test_supervisor_must_be_pid_1() -> None:
    run = subprocess.run(
        [sys.executable, "-m", "matriarch.agent.supervisor"],
        check=False,
        env=ENVIRONMENT,
        capture_output=True,
        text=True,
    )
    assert run.returncode == 64
    assert "must be PID 1" in run.stderr


def test_supervisor_starts_helpers_and_starts_postgres_on_request(pod: Pod) -> None:
    pod.child("stand_in_heartbeat")
    state = pod.call("state")
    assert state["postgres"] is None
    assert not state["armed"]
    postmaster, backend = start_postmaster(pod)
    assert os.getsid(postmaster) == postmaster
    assert os.getpriority(os.PRIO_PROCESS, postmaster) == 19
    assert os.getpriority(os.PRIO_PROCESS, pod.child("stand_in_heartbeat")) == 0
    assert "already running" in pod.try_call("start_postgres", POSTMASTER, {})["error"]
    assert is_alive(backend)


def test_postgres_exit_is_reported_with_its_status(pod: Pod) -> None:
    pid = pod.call("start_postgres", ["/bin/sh", "-c", "exit 3"], {})
    event = {"type": "ProcessExit", "name": "postgres", "pid": pid, "status": 3}
    assert pod.call("event", timeout=5) == event
    pid = pod.call("start_postgres", ["/no/such/postgres"], {})
    assert pod.call("event", timeout=5) == {**event, "pid": pid, "status": 127}
    pid = pod.call("start_postgres", ["sleep", "1000"], {"PATH": os.environ["PATH"]})
    os.kill(pod.child("sleep 1000"), signal.SIGKILL)
    assert pod.call("event", timeout=5) == {**event, "pid": pid, "status": -9}
    assert pod.call("state")["last_exit"] == {"name": "postgres", "pid": pid, "status": -9}


@pytest.mark.parametrize("name", ["stand_in_agent", "stand_in_heartbeat"])
def test_dead_helper_is_restarted_without_affecting_postgres(pod: Pod, name: str) -> None:
    postmaster, backend = start_postmaster(pod)
    for _ in range(3):
        former = pod.child(name)
        os.kill(former, signal.SIGKILL)
        pod.child(name, other_than=former)
    pod.forget_agent()
    assert pod.call("state")["postgres"] is not None
    assert is_alive(postmaster)
    assert is_alive(backend)


def test_subprocesses_are_killed_with_the_agent(pod: Pod) -> None:
    postmaster, _ = start_postmaster(pod)
    pod.call("shell", script="sleep 1002 & wait")
    agent = pod.child("stand_in_agent")
    tool = wait_for(lambda: child_pids(agent))[0]
    grandchild = wait_for(lambda: child_pids(tool))[0]
    os.kill(agent, signal.SIGKILL)
    wait_for(lambda: not is_alive(tool) and not is_alive(grandchild))
    assert is_alive(postmaster)


def test_a_hung_heartbeat_is_replaced(pod: Pod) -> None:
    former = pod.child("stand_in_heartbeat")
    pod.deadline_in(50)
    pod.hang_heartbeat()
    pod.child("stand_in_heartbeat", other_than=former)
    assert "the heartbeat is not responding" in pod.log_text


def test_backends_of_a_dead_postmaster_are_ended_on_request(pod: Pod) -> None:
    postmaster, backend = start_postmaster(pod)
    heartbeat = pod.child("stand_in_heartbeat")
    agent = pod.child("stand_in_agent")
    os.kill(postmaster, signal.SIGKILL)
    assert pod.call("event", timeout=5)["status"] == -9
    assert is_alive(backend)
    assert child_pids(pod.pid1).count(backend) == 1  # an orphan now
    assert pod.call("kill_others") is True
    assert not is_alive(backend)
    assert is_alive(heartbeat)
    assert is_alive(agent)


def test_not_even_a_process_that_keeps_forking_escapes(pod: Pod) -> None:
    script = "f() { while :; do setsid sh -c 'sleep 1' & done; }; f & f & wait"
    pod.call("start_postgres", ["/bin/sh", "-c", script], {"PATH": os.environ["PATH"]})
    time.sleep(0.3)
    assert pod.call("kill_others", 10) is True
    survivors = [command_line(c) for c in child_pids(pod.pid1)]
    assert len(survivors) == 2, survivors
    assert pod.call("state")["postgres"] is None


def test_arming_needs_a_future_deadline(pod: Pod) -> None:
    assert "no deadline is known" in pod.try_call("arm")["error"]
    pod.deadline_in(0.05)
    time.sleep(0.1)
    assert "has passed" in pod.try_call("arm")["error"]
    assert pod.call("state")["fences"] == 0
    pod.deadline_in(50)
    pod.call("arm")
    assert pod.call("state")["armed"]
    pod.call("disarm")
    assert "no deadline is known" in pod.try_call("arm")["error"]


def test_missed_deadline_kills_all_processes_and_restarts_in_place(pod: Pod) -> None:
    postmaster, backend = start_postmaster(pod)
    pid1 = pod.pid1
    heartbeat = pod.child("stand_in_heartbeat")
    agent = pod.child("stand_in_agent")
    deadline = pod.deadline_in(0.5)
    pod.call("arm")
    wait_for(lambda: is_suspended(backend) and is_suspended(postmaster))
    assert 0 <= boottime() - deadline < 200e6
    pod.call("extend_suspension", 10**9)
    wait_for(lambda: not any(map(is_alive, (backend, postmaster, agent, heartbeat))), 10)
    assert boottime() - deadline >= 6e9
    pod.child("stand_in_heartbeat", other_than=heartbeat)
    pod.child("stand_in_agent", other_than=agent)
    pod.forget_agent()
    state = pod.call("state")
    assert pod.pid1 == pid1
    assert (state["fences"], state["armed"], state["postgres"]) == (1, False, None)
    start_postmaster(pod)


def test_only_a_future_deadline_ends_a_suspension(pod: Pod) -> None:
    postmaster, backend = start_postmaster(pod)
    pod.deadline_in(0.5)
    pod.call("arm")
    wait_for(lambda: is_suspended(backend))
    time.sleep(0.1)
    pod.deadline_in(-0.05)
    pod.call("state")
    assert is_suspended(backend)
    pod.deadline_in(50)
    wait_for(lambda: not is_suspended(backend) and not is_suspended(postmaster))
    assert pod.call("state")["fences"] == 0


def test_thawed_supervisor_reads_pending_deadline_then_fences_immediately(pod: Pod) -> None:
    postmaster, _ = start_postmaster(pod)
    first = pod.deadline_in(0.5)
    pod.call("arm")
    os.kill(pod.pid1, signal.SIGSTOP)
    second = pod.deadline_in(2)  # waits in the socket; the supervisor would ignore an earlier deadline after it
    wait_for(lambda: boottime() > first)
    os.kill(pod.pid1, signal.SIGCONT)
    assert pod.call("state")["fences"] == 0
    os.kill(pod.pid1, signal.SIGSTOP)
    wait_for(lambda: boottime() > second + 200e6)
    assert is_alive(postmaster)
    os.kill(pod.pid1, signal.SIGCONT)
    wait_for(lambda: is_suspended(postmaster), 0.2)


def lock_is_free(path: Path) -> bool:
    """Try the lock with a new descriptor, as another Pod would."""
    lock = VolumeLock(str(path))
    try:
        return lock.take()
    finally:
        lock.drop()
        os.close(lock._descriptor)


def test_volume_is_locked_while_supervisor_runs(pod: Pod) -> None:
    pod.call("state")
    path = pod.folder / "lock"
    assert not lock_is_free(path)
    os.kill(pod.child("stand_in_agent"), signal.SIGKILL)
    assert not lock_is_free(path)
    os.kill(pod.pid1, signal.SIGKILL)
    pod.exit_status()
    assert lock_is_free(path)


def test_second_pod_waits_for_the_volume_lock(pod: Pod, tmp_path: Path) -> None:
    pod.call("state")
    second = Pod(tmp_path / "second", lock=pod.folder / "lock")
    try:
        wait_for(lambda: "is locked by another Pod" in second.log_text)
        assert child_pids(second.pid1) == []
        os.kill(pod.pid1, signal.SIGKILL)
        assert second.call("state")["fences"] == 0
    finally:
        second.close()


def test_sigterm_lets_agent_finish_and_exits_with_0(pod: Pod) -> None:
    _, backend = start_postmaster(pod)
    os.kill(pod.pid1, signal.SIGTERM)
    event = pod.call("event", timeout=5)
    assert event["type"] == "TerminationRequested"
    assert 27e9 < event["deadline"] - boottime() < 28.1e9
    assert is_alive(backend)
    # An agent that crashes during shutdown gets the event again.
    former = pod.child("stand_in_agent")
    os.kill(former, signal.SIGKILL)
    pod.child("stand_in_agent", other_than=former)
    pod.forget_agent()
    assert pod.call("event", timeout=5) == event
    with pytest.raises((AssertionError, ConnectionError)):
        pod.call("exit", status=0)
    assert pod.exit_status() == 0
    assert not is_alive(backend)


def test_all_processes_are_killed_after_grace_period(tmp_path: Path) -> None:
    pod = Pod(tmp_path / "pod", grace=1)
    try:
        _, backend = start_postmaster(pod)
        requested_at = time.monotonic()
        os.kill(pod.pid1, signal.SIGTERM)
        assert pod.exit_status() == 0
        assert 0.8 < time.monotonic() - requested_at < 2
        assert not is_alive(backend)
    finally:
        pod.close()


def test_other_users_get_no_answer(pod: Pod) -> None:
    pod.call("state")
    path = pod.folder / "supervisor.sock"
    path.chmod(0o777)  # the file mode is only the first check
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as connection:
        connection.settimeout(5)
        os.seteuid(65534)
        try:
            connection.connect(str(path))
        finally:
            os.seteuid(0)
        assert connection.recv(100) == b""
    assert f"only user {USER} may connect" in pod.log_text


def test_invalid_requests_are_rejected_without_effect(pod: Pod) -> None:
    script = (
        "import socket, sys\n"
        "s = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)\n"
        "s.connect(sys.argv[1])\n"
        's.send(b\'{"id": 1, "op": "explode"}\'); print(s.recv(999))\n'
        's.send(b\'{"id": 2, "op": "start", "name": "rm", "argv": ["rm"], "env": {}}\'); print(s.recv(999))\n'
        's.send(b\'{"id": 3, "op": "end-others", "timeout": "x"}\'); print(s.recv(999))\n'
        "s.send(b'no json'); print(s.recv(999))\n"
    )
    pod.call("state")
    out = subprocess.run(
        [
            *AS_USER,
            *(sys.executable, "-c", script, str(pod.folder / "supervisor.sock")),
        ],
        capture_output=True,
        text=True,
        check=True,
    ).stdout.splitlines()
    assert all('"ok": false' in line for line in out[:3]), out
    assert out[3] == "b''"
    assert pod.call("state")["postgres"] is None


def test_lock_belongs_to_open_file_description(tmp_path: Path) -> None:
    lock = VolumeLock(str(tmp_path / "lock"))
    assert lock.take()
    os.close(os.open(tmp_path / "lock", os.O_RDWR))  # a plain POSIX lock would be gone now
    assert not lock_is_free(tmp_path / "lock")
    lock.drop()
    assert lock_is_free(tmp_path / "lock")
    assert hasattr(fcntl, "F_OFD_SETLK")
