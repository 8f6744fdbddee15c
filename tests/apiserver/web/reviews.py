"""Maintenance reports that the real controller has written, and a Pod for the security audit."""

from matriarch.decide.maintenance.report import TaskResult
from matriarch.reports.insights import Finding
from tests.apiserver.maintenance.schedules import KIND, complete_run

DATABASE_NOTE = "Not checked: the 21st database."


async def create_instance(world):
    """Create a Pod that no NetworkPolicy protects. Its monitor is the mock on the loopback address."""
    security = {
        "runAsNonRoot": True,
        "allowPrivilegeEscalation": False,
        "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    }
    labels = {"matriarch.dev/cluster": "orders", "app.kubernetes.io/component": "database"}
    metadata = {"name": "orders-1", "namespace": world.namespace, "labels": labels}
    spec = {"containers": [{"name": "db", "image": "db", "securityContext": security}]}
    await world.kube.create({"kind": "Pod", "metadata": metadata, "spec": spec})


async def create_reports(world, role="reporting"):
    """Run an audit with `analyze`, then `analyze` alone, then a dry run. Return the first two reports' names."""
    await world.create_ca_secret("orders")
    await world.create(KIND, "care", {"cluster": "orders", "suspend": True})
    superuser = Finding(
        "superuser",
        "critical",
        role,
        f"Role {role} is a superuser",
        "Grant it only what it needs.",
        {"canLogin": True},
        'ALTER ROLE "reporting" NOSUPERUSER;',
    )
    audit = TaskResult("security-audit", lines=("Findings in the database: 1.", DATABASE_NOTE), findings=(superuser,))

    def analyze(tables):
        lines = tuple(f"Analyzed table_{number}." for number in range(tables))
        return TaskResult("analyze", lines=lines, gains={"tablesAnalyzed": tables})

    quarterly = await complete_run(world, "1 security-audit analyze", analyze(9), audit)
    daily = await complete_run(world, "2 analyze", analyze(2))
    await complete_run(world, "3 analyze dry-run", analyze(5))
    return quarterly, daily
