// Take a backup now.

import * as api from "../api.js";
import { backupName } from "../components/backup-name.js";
import { h } from "../core/dom.js";
import * as format from "../core/format.js";

export const backUp = {
  label: "Back up",
  icon: "backups",
  permission: "backup",
  requirement: ({ cluster, session }) =>
    session.mode === "local"
      ? "Start matriarch serve with --key-file, or with --unencrypted."
      : `It needs the permission to create backups in namespace ${cluster.namespace}.`,

  form: ({ overview, session }) => ({
    confirm: "Start backup",
    fields: [
      h("p", "This takes a backup now. The database stays available."),
      overview.summary.engine === "postgresql" &&
        session.mode !== "local" &&
        h(
          "label.field",
          "Method",
          h(
            "select",
            { name: "method" },
            h("option", { value: "logical" }, "Logical: SQL, portable between versions"),
            h("option", { value: "physical" }, "Physical: data files, for point-in-time recovery"),
          ),
        ),
    ],
  }),

  start: ({ cluster }, { method }, key) => api.startBackupOrRestore(cluster, { action: "create", method }, key),
  success: (backup, { session }) => `${backupName(backup, session)} is stored (${format.bytes(backup.storedBytes)}).`,
};
