"""List the reasons whose messages may be repeated to a wider audience: in a cluster's status, or in a support bundle.

Such a message has our own words, names and numbers, or an error of Kubernetes, a store or a connection. A reason is not
listed if its message can quote the error or the result of a statement that reads rows, in any release. An unlisted
reason is shown without its message, so a new one is safe until it is added here.
"""

from __future__ import annotations

_GENERAL = """
    Applied Applying Cancelled Complete Completed Conflict Finished Queued Running Scheduled Starting Suspended TimedOut
    BadSpec InvalidSpec InvalidSchedule NeverFires NameTaken Forbidden ObjectRefused SecretRefused
    UnsupportedByEngine UnsupportedByMode UnsupportedCluster UnsupportedTopology VersionUnsupported
    MissingCluster ClusterMissing ClusterDeleted ClusterNotReady ClusterHibernated ClusterUnavailable ReplicaCluster
    MissingSecret MissingSecretKey InvalidSecret SecretMissing MissingClaim MissingConfigMap DatabaseMissing
    PodWaiting NeverStarted JobRefused JobVanished DeadlineExceeded BackoffLimitExceeded OutOfMemory WorkerUnavailable
"""
_CLUSTER = """
    AllInstancesReady Creating InstancesNotReady ApplyingConfiguration RollingUpdate Scaling Restarting RestartRefused
    FailingOver FailedOver QuorumLost PrimaryMissing AgentsUnreachable DoorClosed NotCommitting PodDeleted
    SwitchingOver SwitchedOver SwitchoverPending SwitchoverRefused SwitchoverAborted TakenOver TakeoverRefused
    LeaseLost LeaseUnreadable LeaseRolledBack DataMissing ReplicaRepair ReplicaCopied PoolerNotReady
    PoolerUnreachable SourceAway DesignatedPrimaryAway Promoting Demoting PromotionRefused DemotionRefused
    HibernationPending Hibernating Hibernated Waking Adopting Erasing PlacementBlocked StorageClassUnavailable
    VolumeFull VolumeHasRoom VolumeGrowing VolumeNotGrown VolumeNotWritable VolumeDeleted VolumeBeingDeleted
    ReplacingVolumes VolumeReplacementBlocked PasswordMissing PasswordMade PasswordRestored PasswordRotated
    CertificatesUnreadable AuthorityReplaced CollationChanged RebuildingIndexes ImageTooOld
    MembersReady Updating MemberUnreachable ShardUnavailable WriterUnavailable WriterStale ClockSkew
"""
_BACKUPS = """
    BackupCreated BackupStarted BackupComplete BackupFailed Retrying LastBackupFailed ArchiveBegins NoMember
    VolumeNotShared Suspect PageChecksums DumpFailed SourceUnavailable SourceChanged PermissionDenied DatabaseClosed
    DatabaseNotFound ForeignPartitions FullBackupNeeded WaitingForMembers MemberFailed RestorePointPending
    NoStore UnknownStore StoreUnavailable StoreFull StoreRefused StoreOverwrites StoreNotGrown StoreNotMade
    CheckingStore WaitingForStore BucketMissing BucketNotLocked NotVersioned CredentialsMissing CredentialsRefused
    ClockSkewed PrefixOwnedByAnother SecretReassigned KeyMissing BadKey WrongKey Unencrypted
    ObjectCorrupt ObjectMissing ManifestCorrupt ManifestMissing EmptyBackup WalMissing NoRoom ChangesLost
    EarlierBackupDamaged
    ExpiryFailed RetentionFailed RetentionOnHold RetentionInProgress ContinuousBackupFailed ContinuousBackupResumed
    DrillStarted DrillPassed DrillOverdue NoBackup Passed
"""
_RESTORES = """
    RestoreStarted RestoreComplete Restored SearchingStore FirstBackup NoPredecessor SeveralPredecessors
    PredecessorFound PredecessorNotFound
    StartingRestored RestoredDataMissing CreatingCluster WaitingForVolume WaitingForCluster
    WaitingForWal WaitingForShipping SafetyBackup SafetyBackupFailed StoppingApplication StartingApplication
    ClosingDoor OpeningDoor DoorDoesNotClose MissingApplication ApplicationDoesNotStop InstancesDoNotStop AgentsNotReady
    MissingBackup BackupNotComplete BackupNotFound BackupAmbiguous ArchiveElsewhere InvalidTarget NotConfirmed
    TargetTooEarly TargetTooLate TargetExists TargetDeleted TargetTooSmall AnotherRestore DatabaseInUse
"""
_WORK_ON_DATA = """
    UpToDate CommandSucceeded WaitingForLock InvalidIndexes MigrationChanged MigrationMissing DatabaseRestored
    WaitingForTables WaitingForRestart WaitingForExtensions MissingRole
    DamageFound WindowMissed TaskFailed TaskUnfinished InvalidWindow
    Streaming CatchingUp TableMissing ColumnMissing NoPrimaryKey RowsLeftOut WalCapExceeded SlotInvalidated
    Checking Checked Copying Copied Following Verifying CuttingOver CutOver RollingBack RolledBack CleaningUp
"""
PUBLIC_REASONS = frozenset(f"{_GENERAL} {_CLUSTER} {_BACKUPS} {_RESTORES} {_WORK_ON_DATA}".split())


def repeatable_message(kind: str, name: str, reason: str, message: str) -> str:
    """Return a resource's message if it may be repeated in another resource, and otherwise where to read it."""
    if reason in PUBLIC_REASONS:
        return message
    resource = "mdb" if kind == "Database" else kind.lower()  # `database` is the category of all our kinds.
    return f"The reason is {reason}; `kubectl describe {resource} {name}` shows the details."
