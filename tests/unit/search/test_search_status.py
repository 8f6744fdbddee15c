"""The status of a SearchIndex over a sequence of reconciles."""

from datetime import UTC, datetime, timedelta

from matriarch.controller.search.status import Observed, next_status
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.search.config import Report
from matriarch.sql.replication import LogicalSlot
from tests.specs.api_manifests import manifest

SLOT = LogicalSlot(
    active_pid=1, is_lost=False, is_local=True, is_ready=True, lag_bytes=100, retained_bytes=(5 << 20) + 7
)


def test_lag_and_warnings_last_until_the_index_is_current():
    found = manifest("SearchIndex")
    start = datetime(2026, 3, 1, tzinfo=UTC)

    def after(seconds, report, **more):
        status = found["status"] = next_status(
            found, Observed(report=report, **more), start + timedelta(seconds=seconds)
        )
        return status["lagSeconds"], {
            condition["type"] for condition in status["conditions"] if condition["status"] == "True"
        }

    current = Report("Streaming", lag_seconds=0, rejected=0)
    assert after(0, current, slot=SLOT) == (0, {"Ready"})
    settled = found["status"]
    after(10, current, slot=SLOT)
    assert found["status"] == settled
    assert (settled["lagBytes"], settled["retainedWalBytes"]) == (0, 5 << 20)

    assert after(20, Report("Streaming", lag_seconds=4, rejected=2), slot=SLOT) == (4, {"Ready", "DocumentsRejected"})
    assert after(30, Report("TargetRefused", stalled=True), slot=SLOT) == (14, {"Stalled", "DocumentsRejected"})
    assert after(40, current, dropped=SLOT) == (24, {"Reconciling", "SlotDropped"})
    assert after(50, Report("Copying", copied_rows=9), slot=SLOT) == (34, {"Reconciling", "SlotDropped"})
    assert found["status"]["progress"] == {"rows": 9}
    assert after(60, current, slot=SLOT) == (0, {"Ready"})

    assert after(70, Report("Streaming", lossy_fields="a is long"), slot=SLOT)[1] == {"Ready", "LossyMapping"}
    assert after(80, Report(), slot=SLOT)[1] == {"Reconciling", "LossyMapping"}
    assert after(90, Report("Streaming", lossy_fields=""), slot=SLOT)[1] == {"Ready"}


def test_only_an_unchanged_ready_index_stays_ready_during_hibernation():
    found = manifest("SearchIndex")
    now = datetime(2026, 3, 1, tzinfo=UTC)
    hibernated = Observed(obstacle=Verdict(Readiness.WORKING, "ClusterHibernated", ""))
    streaming = Observed(report=Report("Streaming", lag_seconds=0), slot=SLOT)
    steps = [(1, hibernated, "Working"), (1, streaming, "Streaming"), *[(1, hibernated, "Ready")] * 2]
    for generation, observed, phase in (*steps, (2, hibernated, "Working")):
        found["metadata"]["generation"] = generation
        found["status"] = next_status(found, observed, now)
        assert found["status"]["phase"] == phase
