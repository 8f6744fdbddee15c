"""Build the Jobs of a Restore that check a backup, and that restore all of it."""

from __future__ import annotations

from dataclasses import dataclass, replace

from matriarch.api.restore import CheckedBackup, Restore
from matriarch.common.errors import Refused
from matriarch.common.units import quantity
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.env import Env
from matriarch.controller.jobs.template import identity, image, job_template, memory_limit
from matriarch.controller.restore.physical import recovery_target_of, source_wal_of
from matriarch.controller.restore.source import RestoreSourceState
from matriarch.controller.sqlite import shipped_restore
from matriarch.decide.backup.memory import restore_memory
from matriarch.decide.ha import lease_codec
from matriarch.jobs.live_spec import UndoTask
from matriarch.jobs.predecessor_spec import PredecessorTask
from matriarch.jobs.spec import RecoverTask, RestoreTask, TablesTask, VerifyTask
from matriarch.kube.client import Object
from matriarch.postgres.server_spec import ServerSpec
from matriarch.resources import names
from matriarch.resources.jobs.job import MEMBER_PATH, JobTemplate

_Task = PredecessorTask | VerifyTask | RestoreTask | RecoverTask | TablesTask | UndoTask


@dataclass(frozen=True, slots=True)
class RestoreJobs:
    """The input for the Job of the current step, which is called `name`."""

    env: Env
    found: Object
    restore: Restore
    context: BackupContext
    source: RestoreSourceState
    name: str

    @property
    def primary(self) -> str:
        return names.write_host(self.context.name, self.context.namespace)

    def template(self, task: _Task, server: ServerSpec | None = None) -> JobTemplate:
        """A new cluster has no ServiceAccount yet, so the Job then reports its progress with the source cluster's."""
        source = self.source
        assert source.place is not None
        template = job_template(
            self.env,
            self.context,
            source.place,
            replace(task, allow_unencrypted=source.place.key is None),
            name=self.name,
            owner=self.found,
            source=source.identity,
            server=server,
            max_rate=self.restore.spec.max_rate,
            version=source.version,
            account=names.backup_account(source.cluster.name) if source.cluster is not None else None,
        )
        if not source.files:
            return template
        return replace(template, memory=max(template.memory, restore_memory(source.files), key=quantity))

    def search(self) -> JobTemplate:
        """Return the Job that finds by which method a store's latest data is restored."""
        template = self.template(PredecessorTask(action="latest"))
        if self.context.cluster is None:
            template = _with_new_cluster_settings(template, self.restore, self.source)
        # `spec.image` may be older than this search, which needs nothing from it.
        return replace(template, image=image(self.env, None))

    def check(self, *, physical: bool) -> JobTemplate:
        """Return the read-only Job that checks that the backup exists and can reach the recovery target."""
        restore = self.restore
        source = self.source
        if physical:
            task = VerifyTask(
                backup=source.backup,
                method="physical",
                moment=recovery_target_of(restore),
                manifest_sha256=source.manifest_sha256,
                written=source_wal_of(restore),
            )
        else:
            shipped = shipped_restore.target(restore, source) if source.shipped else None
            task = VerifyTask(backup=source.backup, method="logical", shipped=shipped)
        template = self.template(task)
        as_new = _with_new_cluster_settings(template, restore, source)
        if self.context.cluster is None:
            # The new cluster will inherit the source's metadata, variables and Job resources.
            return replace(as_new, database_cluster=source.cluster)
        # Files are checked with the image that will read them. In place, that is the cluster's own.
        return replace(template, image=as_new.image) if physical and restore.spec.in_place is None else template

    def load(self) -> JobTemplate:
        """Return the Job that loads a logical backup."""
        spec = self.restore.spec
        status = self.restore.status
        source = self.source
        task = RestoreTask(
            backup=status.backup_name or source.backup,
            mode="new" if spec.in_place is None else "in-place",
            restore_id=self.restore.metadata.uid,
            databases=(spec.database,) if spec.database else (),
            renamed={"postgres": into} if (into := spec.target.postgres_tables_into) else None,
            manifest_sha256=(status.checked or CheckedBackup()).manifest_sha256 or source.manifest_sha256,
            shipped=shipped_restore.verified_target(self.restore, source) if source.shipped else None,
        )
        return self.template(task, ServerSpec(hosts=(self.primary,), user="postgres", prefer="primary"))

    async def recover(self) -> JobTemplate:
        """Return the Job that fills the volume of the instance that starts first.

        It requests the same resources as that instance, so that the volume is provisioned on a node that fits both.
        """
        restore = self.restore
        context = self.context
        source = self.source
        if context.cluster is None:
            raise Refused(f"DatabaseCluster {context.name} no longer exists.", reason="TargetDeleted")
        lease = await self.env.kube.get("Lease", context.namespace, context.name)
        if lease is None:
            raise Refused(f"The Lease {context.name} no longer exists.", reason="TargetDeleted")
        task = RecoverTask(
            backup=restore.status.backup_name or source.backup,
            restore_id=restore.metadata.uid,
            volume=MEMBER_PATH,
            moment=recovery_target_of(restore),
            manifest_sha256=(restore.status.checked or CheckedBackup()).manifest_sha256 or source.manifest_sha256,
            replaces=restore.spec.in_place is not None,
            replaced=identity(context) if restore.spec.in_place is not None else None,
            written=source_wal_of(restore),
        )
        template = self.template(task)
        asked = context.cluster.spec.resources
        limit = (asked.limits or {}).get("memory") if asked is not None else None
        desired = (asked.requests if asked is not None else None) or {}
        requests = {key: str(desired.get(key, least)) for key, least in (("cpu", "100m"), ("memory", "256Mi"))}
        return replace(
            template,
            fills=lease_codec.from_manifest(lease).state.bootstrap,
            requests=requests,
            memory=max(template.memory, str(limit or template.memory), requests["memory"], key=quantity),
        )


def _with_new_cluster_settings(template: JobTemplate, restore: Restore, source: RestoreSourceState) -> JobTemplate:
    """Give the Job the image, pull secrets, memory limit and SELinux level that the new cluster's spec will have.

    The image must be pulled the same way as for the cluster's Pods, because a registry may accept only the operator's
    own Secrets.
    """
    given = [restore.spec.target.overrides, source.cluster.spec if source.cluster is not None else None]
    secrets = next((g.image_pull_secrets for g in given if g is not None and g.image_pull_secrets is not None), [])
    new_image = next((g.image for g in given if g is not None and g.image), template.image)
    backup = next((g.backup for g in given if g is not None and g.backup is not None), None)
    memory = memory_limit(template.memory, backup)
    se_linux = next((g.se_linux_options for g in given if g is not None and g.se_linux_options), None)
    pull_secrets = tuple(secret.name for secret in secrets)
    return replace(template, image=new_image, pull_secrets=pull_secrets, memory=memory, se_linux_options=se_linux)
