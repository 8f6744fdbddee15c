// Test the newest backup by restoring it into a temporary instance.

import * as api from "../api.js";
import { h } from "../core/dom.js";

export const drill = {
  label: "Start a drill",
  icon: "restore",
  permission: "drill",
  requirement: ({ cluster, session }) =>
    session.mode === "local"
      ? "Start matriarch serve with a store and its key."
      : `It needs the permission to patch backupschedules in namespace ${cluster.namespace}.`,

  form({ schedules, session }) {
    if (session.mode !== "local" && !schedules.length)
      return { obstacle: "A drill tests the newest backup of a BackupSchedule, and this cluster has none." };
    const option = ({ name }) => h("option", { value: name }, name);
    return {
      confirm: "Start drill",
      fields: [
        h(
          "p",
          "This restores the newest data into a temporary place, checks it and removes it. The database is not changed.",
        ),
        schedules.length > 1 && h("label.field", "Schedule", h("select", { name: "schedule" }, schedules.map(option))),
      ],
    };
  },

  async start({ cluster }, { schedule }, key) {
    await api.startDrill(cluster, { schedule }, key);
    return { state: "Complete" };
  },
  success: () => "The drill is requested. Its result will appear under Restore drills.",
};
