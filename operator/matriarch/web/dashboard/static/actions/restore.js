// Restore a backup, or a point in time, into a new cluster. The dashboard never replaces a cluster's data.

import * as api from "../api.js";
import { notice } from "../components/basics.js";
import { h } from "../core/dom.js";
import * as format from "../core/format.js";
import { clusterLink } from "../core/router.js";

const POINT_IN_TIME = "point in time"; // cannot be the name of a backup

export const isRestorable = ({ state, suspect, defect }) => state === "Complete" && !suspect && !defect;

export const restoreToCopy = {
  label: "Restore to a copy",
  shortLabel: "Restore",
  icon: "restore",
  permission: "restore",
  // `matriarch serve` has no second PostgreSQL server to restore to.
  isSupported: ({ session, overview }) => session.mode !== "local" || overview.summary.engine === "sqlite",
  requirement: ({ cluster, session }) =>
    session.mode === "local"
      ? "Start matriarch serve with --allow-restore."
      : `It needs the permission to create restores in namespace ${cluster.namespace}.`,

  form({ cluster, backup, values, session }) {
    const [list, recovery] = [api.backups(cluster), api.recovery(cluster)];
    if (!list.data) return { obstacle: list.error?.message ?? "Loading the backups…" };
    const backups = list.data.backups.filter(isRestorable);
    if (!backups.length) return { obstacle: "There is no complete backup to restore." };
    const windows = recovery.data?.windows ?? [];
    const option = ({ name, method, completed }) =>
      h(
        "option",
        { key: name, value: name, selected: name === backup?.name },
        `${format.dateTime(completed)} · ${method}`,
      );
    const sources = [
      backups.map(option),
      windows.length > 0 && h("option", { value: POINT_IN_TIME }, "A point in time…"),
    ];
    const target = { name: "target", value: `${cluster.name}-copy`, required: true, autocapitalize: "off" };
    return {
      confirm: "Start restore",
      fields: [
        h(
          "p",
          `This creates a new ${session.mode === "local" ? "database" : "cluster"}. ${cluster.name} is not changed.`,
        ),
        h("label.field", "Restore from", h("select", { name: "source" }, sources)),
        values.source === POINT_IN_TIME && windows.length > 0 && timeField(windows),
        h("label.field", "Name of the copy", h("input", target)),
        session.mode !== "local" && secondClusterNotice(cluster),
      ],
    };
  },

  // `target` is always sent, even if it is empty, because a request without it would restore in place.
  async start({ cluster }, { source, time, target = "" }) {
    const from =
      source === POINT_IN_TIME
        ? { backupId: "latest", recoveryTarget: { time: `${withSeconds(time)}Z` } }
        : { backupId: source };
    try {
      return await api.startBackupOrRestore(cluster, { action: "restore", target: target.trim(), ...from });
    } catch (error) {
      // The API's own advice is to restore in place instead.
      throw error.reason === "TargetExists"
        ? new Error(`${target.trim()} already exists. Choose another name.`)
        : error;
    }
  },

  success: ({ cluster: name, namespace, message }, { session }) =>
    session.mode === "local"
      ? message
      : ["The copy ", h("a", { href: clusterLink({ namespace, name }) }, name), " is ready."],
};

// A REST call may omit the cluster only while its namespace has just one.
function secondClusterNotice({ namespace, name }) {
  const text = `With a second cluster in ${namespace}, REST calls without cluster=${name} fail, including health checks.`;
  return api.fleet(namespace).data?.clusters.length === 1 && notice("warning", "Name the cluster in your calls.", text);
}

// The time is in UTC, because a local time is ambiguous when the clocks go back.
function timeField(windows) {
  const utc = (time) => new Date(time).toISOString().slice(0, 19);
  const ranges = windows.map(({ start, end }) => `${utc(start)} to ${utc(end)}`.replaceAll("T", " "));
  const attributes = {
    name: "time",
    type: "datetime-local",
    step: 1,
    required: true,
    min: utc(windows[0].start),
    max: utc(windows.at(-1).end),
  };
  return h("label.field", "Time (UTC)", h("input", attributes), h("span.muted", `Available: ${ranges.join("; ")}`));
}

const withSeconds = (time) => (time.length === 16 ? `${time}:00` : time);
