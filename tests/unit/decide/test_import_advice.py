"""An Import names its fields, and the command its flags. Neither changes the words of the cause."""

import pytest

from matriarch.online_import.model import Finding, exclude_step, no_rollback
from matriarch.online_import.replication import slot_lost
from matriarch.online_import.worker.reports import error_verdict, problem_verdict
from matriarch.postgres.providers import LeftOut

CAUSE = 'The target rejects table "--offline".'
FINDING = Finding("obstacle", "SchemaRejected", CAUSE, exclude_step("Add", LeftOut(("auth",), ("a", "b"))))


def test_a_finding_names_the_fields_or_the_flags():
    message = problem_verdict(FINDING, "Following").message
    assert message.startswith(CAUSE)
    assert all(part in message for part in ("auth to spec.exclude.schemas", "a, b to spec.exclude.tables"))
    assert "--exclude" not in message
    assert str(FINDING).endswith("--exclude-schema auth --exclude-table a --exclude-table b")


@pytest.mark.parametrize(
    ("error", "option"), [(no_rollback(FINDING), "--no-rollback"), (slot_lost("source"), "`start`")]
)
def test_only_the_command_names_its_options(error, option):
    assert option in str(error)
    assert option not in error_verdict(error).message
