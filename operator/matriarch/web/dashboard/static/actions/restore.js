// Restore the newest data, a point in time or a backup into a copy. To replace the database, it shows the command.

import * as api from "../api.js";
import { backupName, isRestorable } from "../components/backup-name.js";
import { notice } from "../components/basics.js";
import { codeBlock, commandBlock, shellWord } from "../components/code.js";
import { copyDetails } from "../components/copy.js";
import { h } from "../core/dom.js";
import * as format from "../core/format.js";
import { clusterLink } from "../core/router.js";

const POINT_IN_TIME = "point in time"; // cannot be the name of a backup
const COPY_NAME = /^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$/;
const NAME_RULE = "Use up to 40 lowercase letters, digits and hyphens for the name, and start it with a letter.";

/** The context may name a `backup`, or a `time` in milliseconds, to start with. */
export const restore = {
  label: "Restore",
  shortLabel: "Restore",
  icon: "restore",
  permission: "restore",
  showsCommand: true,
  requirement: ({ cluster, session }) =>
    session.mode === "local"
      ? "To make copies here, start matriarch serve with --allow-restore."
      : `It needs the permission to create restores in namespace ${cluster.namespace}.`,

  form(context) {
    const { cluster, session, denial } = context;
    const [list, recovery] = [api.backups(cluster), api.recovery(cluster)];
    if (!list.data || !recovery.data)
      return { obstacle: (list.error ?? recovery.error)?.message ?? "Loading the backups…" };
    const { windows, isDeleted } = recovery.data;
    const backups = list.data.backups.filter(isRestorable);
    if (!backups.length && !windows.length) return { obstacle: "There is no complete backup to restore." };

    const values = { ...defaults(context), ...context.values };
    const isCopy = values.into === "copy";
    return {
      confirm: isCopy && !denial && "Start restore",
      fields: [
        sourceField(values.source, backups, windows.length > 0 || isDeleted, session),
        values.source === POINT_IN_TIME && timeField(values.time, defaults(context).time, windows),
        destinationField(values.into, cluster, isDeleted),
        isCopy ? denial || copyFields(context) : replaceCommand(context, values, recovery.data),
      ],
    };
  },

  // `target` is always sent, because a request without it would restore in place.
  async start({ cluster, session }, values, key) {
    const target = values.target.trim();
    if (!COPY_NAME.test(target)) throw new Error(NAME_RULE);
    try {
      return await api.startBackupOrRestore(
        cluster,
        { action: "restore", target, ...source(cluster, session, values) },
        key,
      );
    } catch (error) {
      // The API's own advice is to restore in place instead.
      throw error.reason === "TargetExists" ? new Error(`${target} already exists. Choose another name.`) : error;
    }
  },

  success: ({ cluster: name, namespace, message }, { session }) =>
    session.mode === "local"
      ? message
      : ["The copy ", h("a", { href: clusterLink({ namespace, name }) }, name), " is ready."],

  result({ name }, { cluster }) {
    const copy = api.recovery(cluster).data?.copies.find(({ restore }) => restore === name);
    return copy && copyDetails(cluster, copy);
  },
};

function defaults({ backup, time, session }) {
  const source = backup ? backupName(backup, session) : "latest";
  return { source: time ? POINT_IN_TIME : source, time: time ? utc(time) : "", into: "copy" };
}

/** Return the request's `backupId` and `recoveryTarget`. */
function source(cluster, session, { source: backupId, time }) {
  if (backupId === POINT_IN_TIME) return { backupId: "latest", recoveryTarget: { time: rfc3339(time) } };
  // On one server, a physical backup is recovered in a temporary server, which needs a recovery target.
  const backup = api.backups(cluster).data?.backups.find((each) => backupName(each, session) === backupId);
  const isBase = session.mode === "local" && backup?.method === "physical";
  return isBase ? { backupId, recoveryTarget: { to: "immediate" } } : { backupId };
}

function sourceField(chosen, backups, hasTimes, session) {
  const labels = new Map([["latest", "The newest data"]]);
  if (hasTimes || chosen === POINT_IN_TIME) labels.set(POINT_IN_TIME, "A point in time…");
  for (const backup of backups)
    labels.set(backupName(backup, session), `${format.dateTime(backup.completed)} · ${backupName(backup, session)}`);
  // The choice stays selected if its backup leaves the list. The server then decides.
  if (!labels.has(chosen)) labels.set(chosen, `${chosen} (no longer listed as good)`);
  const option = ([value, label]) => h("option", { key: value, value, selected: value === chosen }, label);
  return h("label.field", "Restore from", h("select", { name: "source" }, [...labels].map(option)));
}

function timeField(time, initial, windows) {
  const attributes = { name: "time", type: "datetime-local", step: 1, required: true, value: initial };
  const ranges = windows.map(({ start, end }) => `${utc(start)} to ${utc(end)}`.replaceAll("T", " "));
  const available = ranges.length ? `Available: ${ranges.join("; ")}.` : "Only the store shows which times it has.";
  const age = time && `That is ${format.relativeTime(rfc3339(time))}. `;
  return [
    h("label.field", "Time (UTC)", h("input", attributes), h("span.muted", age, available)),
    time && windows.length > 0 && outsideNotice(new Date(rfc3339(time)), windows),
  ];
}

// The server decides, because it may know more than the last listing did.
function outsideNotice(time, windows) {
  if (windows.some(({ start, end }) => new Date(start) <= time && time <= new Date(end))) return null;
  if (time > Date.now()) return notice("warning", "This time is in the future.", "Give it in UTC.");
  if (time > new Date(windows.at(-1).end) && Date.now() - time < 120_000)
    return notice("info", "This time is not listed yet.", "The newest changes appear here within about a minute.");
  return notice("warning", "This time is outside the restorable ranges.");
}

function destinationField(chosen, { name }, isDeleted) {
  const option = (value, label) => h("option", { value, selected: value === chosen }, label);
  const options = [option("copy", "A new copy"), option("original", `${name} itself (shows the command)`)];
  return isDeleted
    ? h("input", { type: "hidden", name: "into", value: "copy" })
    : h("label.field", "Restore into", h("select", { name: "into" }, options));
}

function copyFields({ cluster, overview, session }) {
  const attributes = {
    name: "target",
    value: `${cluster.name.slice(0, 35)}-copy`,
    required: true,
    autocapitalize: "off",
  };
  if (!overview) return h("label.field", "Name of the new cluster", h("input", { ...attributes, value: cluster.name }));
  const beside = overview.summary.engine === "sqlite" ? "a file in the same folder" : "a database on the same server";
  const effect = `This creates ${session.mode === "local" ? beside : "a new cluster"}. ${cluster.name} is not changed.`;
  return [
    h("label.field", "Name of the copy", h("input", attributes), h("span.muted", effect)),
    session.mode !== "local" && secondClusterNotice(cluster),
  ];
}

function replaceCommand({ cluster, session }, values, { restoreCommand }) {
  if (values.source === POINT_IN_TIME && !values.time) return h("p", "Choose a time to see the command.");
  const { backupId, recoveryTarget = {} } = source(cluster, session, values);
  const options = [
    (session.mode !== "local" || backupId !== "latest") && `--backup ${shellWord(backupId)}`,
    recoveryTarget.time && `--target-time ${recoveryTarget.time}`,
    recoveryTarget.to && `--target ${recoveryTarget.to}`,
  ].filter(Boolean);
  if (session.mode !== "local") {
    const steps =
      "It asks first, and backs up the present data. Add `--application app=NAME` to stop your Pods meanwhile.";
    return [h("p", steps), commandBlock("restore", cluster, ...options, "--in-place")];
  }
  return [h("p", localSteps(restoreCommand)), codeBlock("restore command", [restoreCommand, ...options].join(" "))];
}

export function localSteps(restoreCommand) {
  const url = restoreCommand.endsWith(" URL") ? ", with the database's URL in place of `URL`" : "";
  return `Stop the application, and run this where the server was started${url}. It asks first, and keeps the replaced data.`;
}

// A REST call may omit the cluster only while its namespace has just one.
function secondClusterNotice({ namespace, name }) {
  const text = `With a second cluster in ${namespace}, REST calls without cluster=${name} fail, including health checks.`;
  return api.fleet(namespace).data?.clusters.length === 1 && notice("warning", "Name the cluster in your calls.", text);
}

const utc = (time) => new Date(time).toISOString().slice(0, 19);
const rfc3339 = (fieldValue) => `${fieldValue.length === 16 ? `${fieldValue}:00` : fieldValue}Z`;
