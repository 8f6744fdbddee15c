"""`make demo`: run the demo's steps, and leave the cluster running for the user to explore."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import tempfile
import traceback
from pathlib import Path

from dev.clients import dashboard
from dev.clients.kubectl import shell_exports
from dev.clusters import cluster, install
from dev.demo import NAME, NAMESPACE, sqlite_tour
from dev.demo.display import Display
from dev.demo.load import Load
from dev.demo.story import BACKUP, CLUSTER, COPY, Demo
from dev.host import PROJECT, DevError

STEPS = 18
SWITCH = f'{{"spec":{{"primary":"{CLUSTER}-3"}}}}'


def run_steps(display: Display, demo: Demo) -> None:
    """Run all steps, stopping at the first failure."""
    with display.step("CodePal in a SQLite file") as step:
        demo.codepal(step)
    with display.step("matriarch backup: the SQLite file to a directory") as step:
        demo.file_backup(step)
    with display.step("Programs and images: built on the first run") as step:
        demo.build(step)
    with display.step("Kubernetes") as step:
        demo.kubernetes(step)
    with display.step("Images of the operator and of PostgreSQL") as step:
        demo.images(step)
    with display.step("Operator: helm install") as step:
        demo.operator(step)
    with display.step("S3 server in a Pod") as step:
        demo.store(step)
    with display.step("DatabaseCluster `orders`: three instances") as step:
        demo.cluster(step)
    with display.step("matriarch move: from the SQLite file into the cluster") as step:
        demo.move(step)
    with display.step("Migration: backup, rehearsal on a restored copy, deploy") as step:
        demo.migrate(step)
    with display.step("BackupSchedule to S3") as step:
        demo.schedule(step)
    load = Load(demo.orders)
    try:
        with display.step("Load through the write Service") as step:
            demo.start_load(step, load)
        with display.step("Backup under this load") as step:
            demo.backup(step, load)
        with display.step("The primary's postmaster is killed with -9") as step:
            demo.kill(step, load)
    finally:
        with contextlib.suppress(DevError):  # it must not hide the error of a step
            load.stop()
    with display.step("Restore of that backup into a second cluster") as step:
        demo.restore(step)
    with display.step("Comparison of every table with the backup's manifest") as step:
        demo.comparison(step)
    with display.step("matriarch undo: a DELETE without WHERE, and its cascades") as step:
        demo.undo(step)
    with display.step("Insights and the dashboard") as step:
        demo.dashboard(step)


def clean_up_command() -> str:
    if os.environ.get("CLUSTER") == "existing":
        return "make cluster-down CLUSTER=existing"
    return f"make cluster-down NAME={NAME}"


def print_summary(display: Display, demo: Demo) -> None:
    """Print the key results and commands to try next."""
    display.summary()
    display.say(
        f"\n  Writes paused for {demo.seen.gap.seconds:.2f} s when the primary was killed and none of"
        f" {demo.seen.acknowledged:,} acknowledged ones is missing."
    )
    display.say(f"\n{display.paint('Everything is still up. Try:', '1')}\n")
    for line in (
        *shell_exports(demo.kubectl.kubeconfig),
        f"kubectl -n {NAMESPACE} get dbc,bak,bks,rst,mig",
        f"kubectl -n {NAMESPACE} get pods -L matriarch.dev/role -w",
        f"kubectl -n {NAMESPACE} patch dbc {CLUSTER} --type merge -p '{SWITCH}'   # switchover",
        f"kubectl -n {NAMESPACE} delete pod {CLUSTER}-1 --grace-period=0 --force   # failover",
        f"kubectl -n {NAMESPACE} scale dbc {CLUSTER} --replicas=5",
        f"kubectl -n {NAMESPACE} get bak {BACKUP} -o yaml",
        f"kubectl -n {NAMESPACE} delete dbc {COPY}   # its volumes stay, and come back with a resource of that name",
        f"{clean_up_command()}   # when you are done",
    ):
        display.say(f"  {line}")
    display.say(f"\n{display.paint('Dashboard:', '1')}\n")
    display.say(f"  kubectl -n {NAMESPACE} create token {dashboard.ACCOUNT}   # sign in with this")
    display.say(f"  kubectl -n {install.NAMESPACE} port-forward service/{dashboard.SERVICE} 8443:443")
    display.say(f"\nThen open {dashboard.url(demo.orders, 'localhost:8443')} and accept its self-signed certificate.")


def main() -> int:
    """Entry point; 0 when every step succeeded."""
    if obstacle := cluster.unavailable_reason():
        return sqlite_tour.run(obstacle)
    if subprocess.run([PROJECT / "dev/setup.sh", "host"], timeout=3600, check=False).returncode:
        return 1
    display = Display(STEPS)
    demo = Demo(Path(tempfile.mkdtemp(prefix="matriarch-demo-")))
    try:
        run_steps(display, demo)
    except DevError as e:
        display.say(f"\n{display.paint('The demo stopped:', '31;1')} {e}\n")
        display.say(f"Everything stays up for inspection. Run the demo again, or remove it: `{clean_up_command()}`.")
        return 1
    except KeyboardInterrupt:
        display.say("\nstopped; the cluster is left running")
        return 130
    except Exception:  # noqa: BLE001 - top-level handler that asks for a bug report
        traceback.print_exc()
        display.say("\nThe demo stopped with an internal error: please report the lines above.")
        return 1
    print_summary(display, demo)
    return 0


if __name__ == "__main__":
    sys.exit(main())
