"""Run the checks of `matriarch doctor` on a DatabaseCluster, without the command."""

from datetime import UTC, datetime

from matriarch.cli.doctor.backups import check_backups
from matriarch.cli.doctor.replication import check_replication
from matriarch.cli.kubernetes.doctor import backup_facts, replication_facts
from matriarch.decide.health.cluster import assess_cluster


def replication_checks(cluster):
    return check_replication(replication_facts(cluster), _problems(cluster))


def backup_checks(cluster, backups):
    return check_backups(backup_facts(cluster, backups, datetime.now(UTC)), _problems(cluster))


def _problems(cluster):
    assessment = assess_cluster(cluster, datetime.now(UTC))
    return (*assessment.problems, *assessment.advice)
