# Generated from manifests/argocd/health.lua by `make generate`. Change it there.
#   kubectl patch configmap argocd-cm -n argocd --patch-file manifests/argocd/argocd-cm.yaml
data:
  resource.customizations.health.matriarch.dev_DatabaseCluster: |
    -- Argo CD health check for Matriarch's resources. It depends on conditions and generations, never on message text.
    -- All kinds use the same script. docs/cluster/install.md explains how to add it to argocd-cm.
    local health = { status = "Progressing", message = "The operator has not reconciled this resource yet" }
    local status = obj.status
    if status == nil or status.observedGeneration ~= obj.metadata.generation then
      return health
    end

    -- Conditions whose message is shown even for a healthy resource, each with the status that triggers it.
    local worth = {
      PossibleLoss = "True",
      StoreIntact = "False",
      BackupKeysPresent = "False",
      Available = "False",
      BackupHealthy = "False",
      ArchivingWal = "False",
      WalContinuous = "False",
      WalExpiry = "False",
      BackupsEncrypted = "False",
      BackupKeySaved = "False",
      ObjectivesMet = "False",
      Shipping = "False",
      ReplicasHealthy = "False",
      FollowsSource = "False",
      WritersConsistent = "False",
      PoolerAvailable = "False",
      CacheAvailable = "False",
      Autoscaling = "False",
      OwnCertificate = "False",
      SyncDegraded = "True",
      PrimarySlow = "True",
      LoginsSucceed = "False",
      DataIntact = "False",
      ImageSupported = "False",
      VolumePressure = "True",
      InstanceWarnings = "True",
      InstancesSpread = "False",
      WritesNotRestored = "True",
      VolumesExpanded = "False",
      Restoring = "True",
      IndexesValid = "False",
      DatabasesPresent = "False",
      DatabasesApplied = "False",
      RolesApplied = "False",
      TablesProtected = "False",
      Maintained = "False",
      ImportHealthy = "False",
      Restorable = "False",
      MigrationsApplied = "False",
      Migrating = "True",
      SearchIndexesCurrent = "False",
    }
    local found, notes = {}, {}
    for _, condition in ipairs(status.conditions or {}) do
      local current = condition.observedGeneration == nil or condition.observedGeneration == obj.metadata.generation
      if current then
        found[condition.type] = condition
        if worth[condition.type] == condition.status and (condition.message or "") ~= "" then
          table.insert(notes, condition.message)
        end
      end
    end

    local function holds(type)
      return found[type] ~= nil and found[type].status == "True"
    end

    local function message_of(type)
      return found[type] ~= nil and found[type].message or ""
    end

    if holds("Stalled") then
      return { status = "Degraded", message = message_of("Stalled") }
    end
    if holds("Failed") then
      return { status = "Degraded", message = message_of("Failed") }
    end
    if holds("Reconciling") then
      return { status = "Progressing", message = message_of("Reconciling") }
    end
    if holds("Hibernated") then
      return { status = "Suspended", message = message_of("Ready") }
    end
    if holds("Paused") or holds("Suspended") then
      return { status = "Suspended", message = message_of(holds("Paused") and "Paused" or "Suspended") }
    end
    if holds("Ready") then
      table.insert(notes, 1, message_of("Ready"))
      return { status = "Healthy", message = table.concat(notes, " ") }
    end
    health.message = message_of("Ready")
    return health
  resource.customizations.health.matriarch.dev_Backup: |
    -- Argo CD health check for Matriarch's resources. It depends on conditions and generations, never on message text.
    -- All kinds use the same script. docs/cluster/install.md explains how to add it to argocd-cm.
    local health = { status = "Progressing", message = "The operator has not reconciled this resource yet" }
    local status = obj.status
    if status == nil or status.observedGeneration ~= obj.metadata.generation then
      return health
    end

    -- Conditions whose message is shown even for a healthy resource, each with the status that triggers it.
    local worth = {
      PossibleLoss = "True",
      StoreIntact = "False",
      BackupKeysPresent = "False",
      Available = "False",
      BackupHealthy = "False",
      ArchivingWal = "False",
      WalContinuous = "False",
      WalExpiry = "False",
      BackupsEncrypted = "False",
      BackupKeySaved = "False",
      ObjectivesMet = "False",
      Shipping = "False",
      ReplicasHealthy = "False",
      FollowsSource = "False",
      WritersConsistent = "False",
      PoolerAvailable = "False",
      CacheAvailable = "False",
      Autoscaling = "False",
      OwnCertificate = "False",
      SyncDegraded = "True",
      PrimarySlow = "True",
      LoginsSucceed = "False",
      DataIntact = "False",
      ImageSupported = "False",
      VolumePressure = "True",
      InstanceWarnings = "True",
      InstancesSpread = "False",
      WritesNotRestored = "True",
      VolumesExpanded = "False",
      Restoring = "True",
      IndexesValid = "False",
      DatabasesPresent = "False",
      DatabasesApplied = "False",
      RolesApplied = "False",
      TablesProtected = "False",
      Maintained = "False",
      ImportHealthy = "False",
      Restorable = "False",
      MigrationsApplied = "False",
      Migrating = "True",
      SearchIndexesCurrent = "False",
    }
    local found, notes = {}, {}
    for _, condition in ipairs(status.conditions or {}) do
      local current = condition.observedGeneration == nil or condition.observedGeneration == obj.metadata.generation
      if current then
        found[condition.type] = condition
        if worth[condition.type] == condition.status and (condition.message or "") ~= "" then
          table.insert(notes, condition.message)
        end
      end
    end

    local function holds(type)
      return found[type] ~= nil and found[type].status == "True"
    end

    local function message_of(type)
      return found[type] ~= nil and found[type].message or ""
    end

    if holds("Stalled") then
      return { status = "Degraded", message = message_of("Stalled") }
    end
    if holds("Failed") then
      return { status = "Degraded", message = message_of("Failed") }
    end
    if holds("Reconciling") then
      return { status = "Progressing", message = message_of("Reconciling") }
    end
    if holds("Hibernated") then
      return { status = "Suspended", message = message_of("Ready") }
    end
    if holds("Paused") or holds("Suspended") then
      return { status = "Suspended", message = message_of(holds("Paused") and "Paused" or "Suspended") }
    end
    if holds("Ready") then
      table.insert(notes, 1, message_of("Ready"))
      return { status = "Healthy", message = table.concat(notes, " ") }
    end
    health.message = message_of("Ready")
    return health
  resource.customizations.health.matriarch.dev_BackupSchedule: |
    -- Argo CD health check for Matriarch's resources. It depends on conditions and generations, never on message text.
    -- All kinds use the same script. docs/cluster/install.md explains how to add it to argocd-cm.
    local health = { status = "Progressing", message = "The operator has not reconciled this resource yet" }
    local status = obj.status
    if status == nil or status.observedGeneration ~= obj.metadata.generation then
      return health
    end

    -- Conditions whose message is shown even for a healthy resource, each with the status that triggers it.
    local worth = {
      PossibleLoss = "True",
      StoreIntact = "False",
      BackupKeysPresent = "False",
      Available = "False",
      BackupHealthy = "False",
      ArchivingWal = "False",
      WalContinuous = "False",
      WalExpiry = "False",
      BackupsEncrypted = "False",
      BackupKeySaved = "False",
      ObjectivesMet = "False",
      Shipping = "False",
      ReplicasHealthy = "False",
      FollowsSource = "False",
      WritersConsistent = "False",
      PoolerAvailable = "False",
      CacheAvailable = "False",
      Autoscaling = "False",
      OwnCertificate = "False",
      SyncDegraded = "True",
      PrimarySlow = "True",
      LoginsSucceed = "False",
      DataIntact = "False",
      ImageSupported = "False",
      VolumePressure = "True",
      InstanceWarnings = "True",
      InstancesSpread = "False",
      WritesNotRestored = "True",
      VolumesExpanded = "False",
      Restoring = "True",
      IndexesValid = "False",
      DatabasesPresent = "False",
      DatabasesApplied = "False",
      RolesApplied = "False",
      TablesProtected = "False",
      Maintained = "False",
      ImportHealthy = "False",
      Restorable = "False",
      MigrationsApplied = "False",
      Migrating = "True",
      SearchIndexesCurrent = "False",
    }
    local found, notes = {}, {}
    for _, condition in ipairs(status.conditions or {}) do
      local current = condition.observedGeneration == nil or condition.observedGeneration == obj.metadata.generation
      if current then
        found[condition.type] = condition
        if worth[condition.type] == condition.status and (condition.message or "") ~= "" then
          table.insert(notes, condition.message)
        end
      end
    end

    local function holds(type)
      return found[type] ~= nil and found[type].status == "True"
    end

    local function message_of(type)
      return found[type] ~= nil and found[type].message or ""
    end

    if holds("Stalled") then
      return { status = "Degraded", message = message_of("Stalled") }
    end
    if holds("Failed") then
      return { status = "Degraded", message = message_of("Failed") }
    end
    if holds("Reconciling") then
      return { status = "Progressing", message = message_of("Reconciling") }
    end
    if holds("Hibernated") then
      return { status = "Suspended", message = message_of("Ready") }
    end
    if holds("Paused") or holds("Suspended") then
      return { status = "Suspended", message = message_of(holds("Paused") and "Paused" or "Suspended") }
    end
    if holds("Ready") then
      table.insert(notes, 1, message_of("Ready"))
      return { status = "Healthy", message = table.concat(notes, " ") }
    end
    health.message = message_of("Ready")
    return health
  resource.customizations.health.matriarch.dev_Restore: |
    -- Argo CD health check for Matriarch's resources. It depends on conditions and generations, never on message text.
    -- All kinds use the same script. docs/cluster/install.md explains how to add it to argocd-cm.
    local health = { status = "Progressing", message = "The operator has not reconciled this resource yet" }
    local status = obj.status
    if status == nil or status.observedGeneration ~= obj.metadata.generation then
      return health
    end

    -- Conditions whose message is shown even for a healthy resource, each with the status that triggers it.
    local worth = {
      PossibleLoss = "True",
      StoreIntact = "False",
      BackupKeysPresent = "False",
      Available = "False",
      BackupHealthy = "False",
      ArchivingWal = "False",
      WalContinuous = "False",
      WalExpiry = "False",
      BackupsEncrypted = "False",
      BackupKeySaved = "False",
      ObjectivesMet = "False",
      Shipping = "False",
      ReplicasHealthy = "False",
      FollowsSource = "False",
      WritersConsistent = "False",
      PoolerAvailable = "False",
      CacheAvailable = "False",
      Autoscaling = "False",
      OwnCertificate = "False",
      SyncDegraded = "True",
      PrimarySlow = "True",
      LoginsSucceed = "False",
      DataIntact = "False",
      ImageSupported = "False",
      VolumePressure = "True",
      InstanceWarnings = "True",
      InstancesSpread = "False",
      WritesNotRestored = "True",
      VolumesExpanded = "False",
      Restoring = "True",
      IndexesValid = "False",
      DatabasesPresent = "False",
      DatabasesApplied = "False",
      RolesApplied = "False",
      TablesProtected = "False",
      Maintained = "False",
      ImportHealthy = "False",
      Restorable = "False",
      MigrationsApplied = "False",
      Migrating = "True",
      SearchIndexesCurrent = "False",
    }
    local found, notes = {}, {}
    for _, condition in ipairs(status.conditions or {}) do
      local current = condition.observedGeneration == nil or condition.observedGeneration == obj.metadata.generation
      if current then
        found[condition.type] = condition
        if worth[condition.type] == condition.status and (condition.message or "") ~= "" then
          table.insert(notes, condition.message)
        end
      end
    end

    local function holds(type)
      return found[type] ~= nil and found[type].status == "True"
    end

    local function message_of(type)
      return found[type] ~= nil and found[type].message or ""
    end

    if holds("Stalled") then
      return { status = "Degraded", message = message_of("Stalled") }
    end
    if holds("Failed") then
      return { status = "Degraded", message = message_of("Failed") }
    end
    if holds("Reconciling") then
      return { status = "Progressing", message = message_of("Reconciling") }
    end
    if holds("Hibernated") then
      return { status = "Suspended", message = message_of("Ready") }
    end
    if holds("Paused") or holds("Suspended") then
      return { status = "Suspended", message = message_of(holds("Paused") and "Paused" or "Suspended") }
    end
    if holds("Ready") then
      table.insert(notes, 1, message_of("Ready"))
      return { status = "Healthy", message = table.concat(notes, " ") }
    end
    health.message = message_of("Ready")
    return health
  resource.customizations.health.matriarch.dev_Migration: |
    -- Argo CD health check for Matriarch's resources. It depends on conditions and generations, never on message text.
    -- All kinds use the same script. docs/cluster/install.md explains how to add it to argocd-cm.
    local health = { status = "Progressing", message = "The operator has not reconciled this resource yet" }
    local status = obj.status
    if status == nil or status.observedGeneration ~= obj.metadata.generation then
      return health
    end

    -- Conditions whose message is shown even for a healthy resource, each with the status that triggers it.
    local worth = {
      PossibleLoss = "True",
      StoreIntact = "False",
      BackupKeysPresent = "False",
      Available = "False",
      BackupHealthy = "False",
      ArchivingWal = "False",
      WalContinuous = "False",
      WalExpiry = "False",
      BackupsEncrypted = "False",
      BackupKeySaved = "False",
      ObjectivesMet = "False",
      Shipping = "False",
      ReplicasHealthy = "False",
      FollowsSource = "False",
      WritersConsistent = "False",
      PoolerAvailable = "False",
      CacheAvailable = "False",
      Autoscaling = "False",
      OwnCertificate = "False",
      SyncDegraded = "True",
      PrimarySlow = "True",
      LoginsSucceed = "False",
      DataIntact = "False",
      ImageSupported = "False",
      VolumePressure = "True",
      InstanceWarnings = "True",
      InstancesSpread = "False",
      WritesNotRestored = "True",
      VolumesExpanded = "False",
      Restoring = "True",
      IndexesValid = "False",
      DatabasesPresent = "False",
      DatabasesApplied = "False",
      RolesApplied = "False",
      TablesProtected = "False",
      Maintained = "False",
      ImportHealthy = "False",
      Restorable = "False",
      MigrationsApplied = "False",
      Migrating = "True",
      SearchIndexesCurrent = "False",
    }
    local found, notes = {}, {}
    for _, condition in ipairs(status.conditions or {}) do
      local current = condition.observedGeneration == nil or condition.observedGeneration == obj.metadata.generation
      if current then
        found[condition.type] = condition
        if worth[condition.type] == condition.status and (condition.message or "") ~= "" then
          table.insert(notes, condition.message)
        end
      end
    end

    local function holds(type)
      return found[type] ~= nil and found[type].status == "True"
    end

    local function message_of(type)
      return found[type] ~= nil and found[type].message or ""
    end

    if holds("Stalled") then
      return { status = "Degraded", message = message_of("Stalled") }
    end
    if holds("Failed") then
      return { status = "Degraded", message = message_of("Failed") }
    end
    if holds("Reconciling") then
      return { status = "Progressing", message = message_of("Reconciling") }
    end
    if holds("Hibernated") then
      return { status = "Suspended", message = message_of("Ready") }
    end
    if holds("Paused") or holds("Suspended") then
      return { status = "Suspended", message = message_of(holds("Paused") and "Paused" or "Suspended") }
    end
    if holds("Ready") then
      table.insert(notes, 1, message_of("Ready"))
      return { status = "Healthy", message = table.concat(notes, " ") }
    end
    health.message = message_of("Ready")
    return health
  resource.customizations.health.matriarch.dev_MaintenanceSchedule: |
    -- Argo CD health check for Matriarch's resources. It depends on conditions and generations, never on message text.
    -- All kinds use the same script. docs/cluster/install.md explains how to add it to argocd-cm.
    local health = { status = "Progressing", message = "The operator has not reconciled this resource yet" }
    local status = obj.status
    if status == nil or status.observedGeneration ~= obj.metadata.generation then
      return health
    end

    -- Conditions whose message is shown even for a healthy resource, each with the status that triggers it.
    local worth = {
      PossibleLoss = "True",
      StoreIntact = "False",
      BackupKeysPresent = "False",
      Available = "False",
      BackupHealthy = "False",
      ArchivingWal = "False",
      WalContinuous = "False",
      WalExpiry = "False",
      BackupsEncrypted = "False",
      BackupKeySaved = "False",
      ObjectivesMet = "False",
      Shipping = "False",
      ReplicasHealthy = "False",
      FollowsSource = "False",
      WritersConsistent = "False",
      PoolerAvailable = "False",
      CacheAvailable = "False",
      Autoscaling = "False",
      OwnCertificate = "False",
      SyncDegraded = "True",
      PrimarySlow = "True",
      LoginsSucceed = "False",
      DataIntact = "False",
      ImageSupported = "False",
      VolumePressure = "True",
      InstanceWarnings = "True",
      InstancesSpread = "False",
      WritesNotRestored = "True",
      VolumesExpanded = "False",
      Restoring = "True",
      IndexesValid = "False",
      DatabasesPresent = "False",
      DatabasesApplied = "False",
      RolesApplied = "False",
      TablesProtected = "False",
      Maintained = "False",
      ImportHealthy = "False",
      Restorable = "False",
      MigrationsApplied = "False",
      Migrating = "True",
      SearchIndexesCurrent = "False",
    }
    local found, notes = {}, {}
    for _, condition in ipairs(status.conditions or {}) do
      local current = condition.observedGeneration == nil or condition.observedGeneration == obj.metadata.generation
      if current then
        found[condition.type] = condition
        if worth[condition.type] == condition.status and (condition.message or "") ~= "" then
          table.insert(notes, condition.message)
        end
      end
    end

    local function holds(type)
      return found[type] ~= nil and found[type].status == "True"
    end

    local function message_of(type)
      return found[type] ~= nil and found[type].message or ""
    end

    if holds("Stalled") then
      return { status = "Degraded", message = message_of("Stalled") }
    end
    if holds("Failed") then
      return { status = "Degraded", message = message_of("Failed") }
    end
    if holds("Reconciling") then
      return { status = "Progressing", message = message_of("Reconciling") }
    end
    if holds("Hibernated") then
      return { status = "Suspended", message = message_of("Ready") }
    end
    if holds("Paused") or holds("Suspended") then
      return { status = "Suspended", message = message_of(holds("Paused") and "Paused" or "Suspended") }
    end
    if holds("Ready") then
      table.insert(notes, 1, message_of("Ready"))
      return { status = "Healthy", message = table.concat(notes, " ") }
    end
    health.message = message_of("Ready")
    return health
  resource.customizations.health.matriarch.dev_DatabaseRole: |
    -- Argo CD health check for Matriarch's resources. It depends on conditions and generations, never on message text.
    -- All kinds use the same script. docs/cluster/install.md explains how to add it to argocd-cm.
    local health = { status = "Progressing", message = "The operator has not reconciled this resource yet" }
    local status = obj.status
    if status == nil or status.observedGeneration ~= obj.metadata.generation then
      return health
    end

    -- Conditions whose message is shown even for a healthy resource, each with the status that triggers it.
    local worth = {
      PossibleLoss = "True",
      StoreIntact = "False",
      BackupKeysPresent = "False",
      Available = "False",
      BackupHealthy = "False",
      ArchivingWal = "False",
      WalContinuous = "False",
      WalExpiry = "False",
      BackupsEncrypted = "False",
      BackupKeySaved = "False",
      ObjectivesMet = "False",
      Shipping = "False",
      ReplicasHealthy = "False",
      FollowsSource = "False",
      WritersConsistent = "False",
      PoolerAvailable = "False",
      CacheAvailable = "False",
      Autoscaling = "False",
      OwnCertificate = "False",
      SyncDegraded = "True",
      PrimarySlow = "True",
      LoginsSucceed = "False",
      DataIntact = "False",
      ImageSupported = "False",
      VolumePressure = "True",
      InstanceWarnings = "True",
      InstancesSpread = "False",
      WritesNotRestored = "True",
      VolumesExpanded = "False",
      Restoring = "True",
      IndexesValid = "False",
      DatabasesPresent = "False",
      DatabasesApplied = "False",
      RolesApplied = "False",
      TablesProtected = "False",
      Maintained = "False",
      ImportHealthy = "False",
      Restorable = "False",
      MigrationsApplied = "False",
      Migrating = "True",
      SearchIndexesCurrent = "False",
    }
    local found, notes = {}, {}
    for _, condition in ipairs(status.conditions or {}) do
      local current = condition.observedGeneration == nil or condition.observedGeneration == obj.metadata.generation
      if current then
        found[condition.type] = condition
        if worth[condition.type] == condition.status and (condition.message or "") ~= "" then
          table.insert(notes, condition.message)
        end
      end
    end

    local function holds(type)
      return found[type] ~= nil and found[type].status == "True"
    end

    local function message_of(type)
      return found[type] ~= nil and found[type].message or ""
    end

    if holds("Stalled") then
      return { status = "Degraded", message = message_of("Stalled") }
    end
    if holds("Failed") then
      return { status = "Degraded", message = message_of("Failed") }
    end
    if holds("Reconciling") then
      return { status = "Progressing", message = message_of("Reconciling") }
    end
    if holds("Hibernated") then
      return { status = "Suspended", message = message_of("Ready") }
    end
    if holds("Paused") or holds("Suspended") then
      return { status = "Suspended", message = message_of(holds("Paused") and "Paused" or "Suspended") }
    end
    if holds("Ready") then
      table.insert(notes, 1, message_of("Ready"))
      return { status = "Healthy", message = table.concat(notes, " ") }
    end
    health.message = message_of("Ready")
    return health
  resource.customizations.health.matriarch.dev_SearchIndex: |
    -- Argo CD health check for Matriarch's resources. It depends on conditions and generations, never on message text.
    -- All kinds use the same script. docs/cluster/install.md explains how to add it to argocd-cm.
    local health = { status = "Progressing", message = "The operator has not reconciled this resource yet" }
    local status = obj.status
    if status == nil or status.observedGeneration ~= obj.metadata.generation then
      return health
    end

    -- Conditions whose message is shown even for a healthy resource, each with the status that triggers it.
    local worth = {
      PossibleLoss = "True",
      StoreIntact = "False",
      BackupKeysPresent = "False",
      Available = "False",
      BackupHealthy = "False",
      ArchivingWal = "False",
      WalContinuous = "False",
      WalExpiry = "False",
      BackupsEncrypted = "False",
      BackupKeySaved = "False",
      ObjectivesMet = "False",
      Shipping = "False",
      ReplicasHealthy = "False",
      FollowsSource = "False",
      WritersConsistent = "False",
      PoolerAvailable = "False",
      CacheAvailable = "False",
      Autoscaling = "False",
      OwnCertificate = "False",
      SyncDegraded = "True",
      PrimarySlow = "True",
      LoginsSucceed = "False",
      DataIntact = "False",
      ImageSupported = "False",
      VolumePressure = "True",
      InstanceWarnings = "True",
      InstancesSpread = "False",
      WritesNotRestored = "True",
      VolumesExpanded = "False",
      Restoring = "True",
      IndexesValid = "False",
      DatabasesPresent = "False",
      DatabasesApplied = "False",
      RolesApplied = "False",
      TablesProtected = "False",
      Maintained = "False",
      ImportHealthy = "False",
      Restorable = "False",
      MigrationsApplied = "False",
      Migrating = "True",
      SearchIndexesCurrent = "False",
    }
    local found, notes = {}, {}
    for _, condition in ipairs(status.conditions or {}) do
      local current = condition.observedGeneration == nil or condition.observedGeneration == obj.metadata.generation
      if current then
        found[condition.type] = condition
        if worth[condition.type] == condition.status and (condition.message or "") ~= "" then
          table.insert(notes, condition.message)
        end
      end
    end

    local function holds(type)
      return found[type] ~= nil and found[type].status == "True"
    end

    local function message_of(type)
      return found[type] ~= nil and found[type].message or ""
    end

    if holds("Stalled") then
      return { status = "Degraded", message = message_of("Stalled") }
    end
    if holds("Failed") then
      return { status = "Degraded", message = message_of("Failed") }
    end
    if holds("Reconciling") then
      return { status = "Progressing", message = message_of("Reconciling") }
    end
    if holds("Hibernated") then
      return { status = "Suspended", message = message_of("Ready") }
    end
    if holds("Paused") or holds("Suspended") then
      return { status = "Suspended", message = message_of(holds("Paused") and "Paused" or "Suspended") }
    end
    if holds("Ready") then
      table.insert(notes, 1, message_of("Ready"))
      return { status = "Healthy", message = table.concat(notes, " ") }
    end
    health.message = message_of("Ready")
    return health
  resource.customizations.health.matriarch.dev_Database: |
    -- Argo CD health check for Matriarch's resources. It depends on conditions and generations, never on message text.
    -- All kinds use the same script. docs/cluster/install.md explains how to add it to argocd-cm.
    local health = { status = "Progressing", message = "The operator has not reconciled this resource yet" }
    local status = obj.status
    if status == nil or status.observedGeneration ~= obj.metadata.generation then
      return health
    end

    -- Conditions whose message is shown even for a healthy resource, each with the status that triggers it.
    local worth = {
      PossibleLoss = "True",
      StoreIntact = "False",
      BackupKeysPresent = "False",
      Available = "False",
      BackupHealthy = "False",
      ArchivingWal = "False",
      WalContinuous = "False",
      WalExpiry = "False",
      BackupsEncrypted = "False",
      BackupKeySaved = "False",
      ObjectivesMet = "False",
      Shipping = "False",
      ReplicasHealthy = "False",
      FollowsSource = "False",
      WritersConsistent = "False",
      PoolerAvailable = "False",
      CacheAvailable = "False",
      Autoscaling = "False",
      OwnCertificate = "False",
      SyncDegraded = "True",
      PrimarySlow = "True",
      LoginsSucceed = "False",
      DataIntact = "False",
      ImageSupported = "False",
      VolumePressure = "True",
      InstanceWarnings = "True",
      InstancesSpread = "False",
      WritesNotRestored = "True",
      VolumesExpanded = "False",
      Restoring = "True",
      IndexesValid = "False",
      DatabasesPresent = "False",
      DatabasesApplied = "False",
      RolesApplied = "False",
      TablesProtected = "False",
      Maintained = "False",
      ImportHealthy = "False",
      Restorable = "False",
      MigrationsApplied = "False",
      Migrating = "True",
      SearchIndexesCurrent = "False",
    }
    local found, notes = {}, {}
    for _, condition in ipairs(status.conditions or {}) do
      local current = condition.observedGeneration == nil or condition.observedGeneration == obj.metadata.generation
      if current then
        found[condition.type] = condition
        if worth[condition.type] == condition.status and (condition.message or "") ~= "" then
          table.insert(notes, condition.message)
        end
      end
    end

    local function holds(type)
      return found[type] ~= nil and found[type].status == "True"
    end

    local function message_of(type)
      return found[type] ~= nil and found[type].message or ""
    end

    if holds("Stalled") then
      return { status = "Degraded", message = message_of("Stalled") }
    end
    if holds("Failed") then
      return { status = "Degraded", message = message_of("Failed") }
    end
    if holds("Reconciling") then
      return { status = "Progressing", message = message_of("Reconciling") }
    end
    if holds("Hibernated") then
      return { status = "Suspended", message = message_of("Ready") }
    end
    if holds("Paused") or holds("Suspended") then
      return { status = "Suspended", message = message_of(holds("Paused") and "Paused" or "Suspended") }
    end
    if holds("Ready") then
      table.insert(notes, 1, message_of("Ready"))
      return { status = "Healthy", message = table.concat(notes, " ") }
    end
    health.message = message_of("Ready")
    return health
  resource.customizations.health.matriarch.dev_Import: |
    -- Argo CD health check for Matriarch's resources. It depends on conditions and generations, never on message text.
    -- All kinds use the same script. docs/cluster/install.md explains how to add it to argocd-cm.
    local health = { status = "Progressing", message = "The operator has not reconciled this resource yet" }
    local status = obj.status
    if status == nil or status.observedGeneration ~= obj.metadata.generation then
      return health
    end

    -- Conditions whose message is shown even for a healthy resource, each with the status that triggers it.
    local worth = {
      PossibleLoss = "True",
      StoreIntact = "False",
      BackupKeysPresent = "False",
      Available = "False",
      BackupHealthy = "False",
      ArchivingWal = "False",
      WalContinuous = "False",
      WalExpiry = "False",
      BackupsEncrypted = "False",
      BackupKeySaved = "False",
      ObjectivesMet = "False",
      Shipping = "False",
      ReplicasHealthy = "False",
      FollowsSource = "False",
      WritersConsistent = "False",
      PoolerAvailable = "False",
      CacheAvailable = "False",
      Autoscaling = "False",
      OwnCertificate = "False",
      SyncDegraded = "True",
      PrimarySlow = "True",
      LoginsSucceed = "False",
      DataIntact = "False",
      ImageSupported = "False",
      VolumePressure = "True",
      InstanceWarnings = "True",
      InstancesSpread = "False",
      WritesNotRestored = "True",
      VolumesExpanded = "False",
      Restoring = "True",
      IndexesValid = "False",
      DatabasesPresent = "False",
      DatabasesApplied = "False",
      RolesApplied = "False",
      TablesProtected = "False",
      Maintained = "False",
      ImportHealthy = "False",
      Restorable = "False",
      MigrationsApplied = "False",
      Migrating = "True",
      SearchIndexesCurrent = "False",
    }
    local found, notes = {}, {}
    for _, condition in ipairs(status.conditions or {}) do
      local current = condition.observedGeneration == nil or condition.observedGeneration == obj.metadata.generation
      if current then
        found[condition.type] = condition
        if worth[condition.type] == condition.status and (condition.message or "") ~= "" then
          table.insert(notes, condition.message)
        end
      end
    end

    local function holds(type)
      return found[type] ~= nil and found[type].status == "True"
    end

    local function message_of(type)
      return found[type] ~= nil and found[type].message or ""
    end

    if holds("Stalled") then
      return { status = "Degraded", message = message_of("Stalled") }
    end
    if holds("Failed") then
      return { status = "Degraded", message = message_of("Failed") }
    end
    if holds("Reconciling") then
      return { status = "Progressing", message = message_of("Reconciling") }
    end
    if holds("Hibernated") then
      return { status = "Suspended", message = message_of("Ready") }
    end
    if holds("Paused") or holds("Suspended") then
      return { status = "Suspended", message = message_of(holds("Paused") and "Paused" or "Suspended") }
    end
    if holds("Ready") then
      table.insert(notes, 1, message_of("Ready"))
      return { status = "Healthy", message = table.concat(notes, " ") }
    end
    health.message = message_of("Ready")
    return health
