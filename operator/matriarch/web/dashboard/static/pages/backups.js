// What can be restored, the evidence that it can, and the lists of backups, drills and restores.

import { actionButton } from "../actions/dialog.js";
import { isRestorable, restoreToCopy } from "../actions/restore.js";
import * as api from "../api.js";
import { badge, card, notice, stateBadge, stats, table, time } from "../components/basics.js";
import { codeBlock, commandBlock } from "../components/code.js";
import { onlyLocalNotice } from "../components/only-local.js";
import { emptyState, withData } from "../components/states.js";
import { timeline } from "../components/timeline.js";
import { h } from "../core/dom.js";
import * as format from "../core/format.js";

const DRILL_COLUMNS = [
  { title: "Schedule", class: "wide", cell: (d) => [d.schedule, h("div.muted", d.message)] },
  { title: "Result", cell: (d) => stateBadge(d.result) },
  { title: "Recovery time", class: "numeric", cell: (d) => format.seconds(d.rtoSeconds) },
  { title: "Data loss, at most", class: "numeric", cell: (d) => format.seconds(d.rpoSeconds) },
  { title: "Finished", class: "numeric", cell: (d) => time(d.completed) },
];
const RESTORE_COLUMNS = [
  { title: "Restore", class: "wide", cell: (r) => [r.name, h("div.muted", r.message)] },
  { title: "State", cell: stateCell },
  { title: "Target", class: "nowrap", cell: (r) => `${r.cluster}${r.inPlace ? " (in place)" : ""}` },
  { title: "Duration", class: "numeric", cell: duration },
  { title: "Created", class: "numeric", cell: (r) => time(r.created) },
];

export function backupsPage(context) {
  const [recovery, list] = [api.recovery(context.cluster), api.backups(context.cluster)];
  const health = api.backupHealth(context.cluster).data;
  const { drills = [], restores = [], windows = [] } = recovery.data ?? {};
  const isLocal = context.session.mode === "local";
  const backups = list.data?.backups ?? [];
  return [
    health?.healthy === false && notice("warning", "Backups need attention.", health.message),
    onlyLocalNotice(recovery.data),
    withData(recovery, "the restorable range", (data) =>
      isLocal
        ? [localFigures(data, backups), restoreCard(data, backups)]
        : [clusterFigures(data), restorableRange(data, backups)],
    ),
    withData(list, "backups", (data) => backupList(data, context)),
    drills.length > 0 &&
      card(
        "Restore drills",
        null,
        table({ label: "Drills", columns: DRILL_COLUMNS, rows: drills, key: (d) => d.schedule + d.completed }),
      ),
    restores.length > 0 &&
      card(
        "Restores",
        null,
        table({ label: "Restores", columns: RESTORE_COLUMNS, rows: restores, key: (r) => r.name }),
      ),
    windows.length > 0 && context.overview.summary.engine === "postgresql" && undoCard(context.cluster),
  ];
}

function undoCard(cluster) {
  const text = "List recent transactions, to revert one and keep all later writes. Nothing changes without `--apply`.";
  const command = commandBlock("undo", cluster, "--since 1h");
  return card("Undo a mistake", null, h("div.card-body.stack", h("p.prose", text), command));
}

function restoreCard({ restoreCommand }, backups) {
  if (!restoreCommand || !backups.some(isRestorable)) return null;
  const steps = [
    "Stop the application, and run this in the folder where this server was started",
    restoreCommand.endsWith(" URL") && ", with the database's URL in place of `URL`",
    ". It asks first, restores the newest backup, and keeps the replaced data. For an older one, add `--backup NAME`.",
  ];
  const command = codeBlock("restore command", restoreCommand);
  return card("How to restore", null, h("div.card-body.stack", h("p.prose", steps), command));
}

function lastBackup({ newestBackupAt }) {
  return {
    label: "Last backup",
    value: newestBackupAt ? time(newestBackupAt) : "Never",
    detail: newestBackupAt && format.dateTime(newestBackupAt),
    tone: !newestBackupAt && "warning",
  };
}

function nextBackup({ schedules }) {
  const [next] = schedules
    .filter((s) => s.nextRun && !s.suspended)
    .sort((a, b) => new Date(a.nextRun) - new Date(b.nextRun));
  return {
    label: "Next backup",
    value: next ? time(next.nextRun) : "Not scheduled",
    detail: next ? `${next.cron} (${next.timeZone})` : "no active schedule",
  };
}

// Without a schedule in this process, the next backup is unknown: cron or `matriarch serve` may take it.
function localFigures(recovery, backups) {
  const newest = backups.find(isRestorable);
  const oldest = recovery.oldestBackupAt;
  return stats([
    lastBackup(recovery),
    newest?.rows != null && { label: "Rows", value: format.number(newest.rows), detail: "in the last backup" },
    oldest && { label: "Oldest backup", value: time(oldest), detail: format.dateTime(oldest) },
    recovery.schedules.length > 0 && nextBackup(recovery),
  ]);
}

function clusterFigures(recovery) {
  const { drills, windows } = recovery;
  const [drill] = drills;
  const covered = windows.reduce((sum, { start, end }) => sum + (new Date(end) - new Date(start)) / 1000, 0);
  return stats([
    lastBackup(recovery),
    nextBackup(recovery),
    {
      label: "Point-in-time recovery",
      value: windows.length ? format.seconds(covered) : "Not available",
      detail: windows.length ? ["latest point ", time(windows.at(-1).end)] : "only backups can be restored",
    },
    {
      label: "Last drill",
      value: drill?.result ?? "None recorded",
      detail: drill ? time(drill.completed) : "only drills in Kubernetes are recorded",
      tone: drill && (drill.result === "Passed" ? "good" : "critical"),
    },
  ]);
}

function restorableRange({ windows }, backups) {
  const times = backups
    .filter(isRestorable)
    .map(({ completed }) => completed)
    .filter(Boolean);
  if (!windows.length && !times.length) return null;
  const ranges = windows.map(({ start, end }) => `${format.dateTime(start)} to ${format.dateTime(end)}`);
  return card("Restorable range", h("span.muted", ranges.join("; ")), h("div.card-body", timeline(windows, times)));
}

function backupList({ backups, total }, context) {
  if (!backups.length)
    return card("Backups", null, emptyState("backups", "No backups yet", "Take the first one with Back up."));
  const restoreButton = (b) =>
    isRestorable(b) && actionButton(restoreToCopy, { ...context, backup: b }, `Restore ${b.name} to a copy`);
  const columns = [
    {
      title: "Backup",
      class: "wide",
      cell: (b) => [
        b.name,
        b.beforeDeploy && h("div", "Before the deploy of ", h("code", b.beforeDeploy)),
        h("div.muted", b.state === "Complete" ? traits(b) : b.message),
      ],
    },
    { title: "State", cell: stateCell },
    context.session.mode === "local" && { title: "Rows", class: "numeric", cell: (b) => format.number(b.rows) },
    { title: "Size", class: "numeric", cell: (b) => format.bytes(b.sizeBytes) },
    { title: "Stored", class: "numeric", cell: (b) => format.bytes(b.storedBytes) },
    { title: "Duration", class: "numeric", cell: duration },
    { title: "Taken", class: "numeric", cell: (b) => time(b.completed ?? b.created) },
    { title: h("span.visually-hidden", "Actions"), cell: restoreButton },
  ];
  const count =
    total > backups.length ? `newest ${backups.length} of ${format.number(total)}` : format.plural(total, "backup");
  return card(
    "Backups",
    h("span.muted", count),
    table({ label: "Backups", columns, rows: backups, key: (b) => b.name }),
  );
}

function traits({ method, store, encrypted, expires }) {
  const expiry = expires && `expires ${format.relativeTime(expires)}`;
  return [format.words(method), store, encrypted === false ? "not encrypted" : encrypted && "encrypted", expiry]
    .filter(Boolean)
    .join(" · ");
}

function stateCell({ state, suspect, defect, verified, progress }) {
  if (suspect) return badge("critical", "Suspect");
  if (defect) return h("span", { title: defect }, badge("critical", "Unrestorable"));
  if (verified) return badge("good", "Verified");
  return progress?.percent == null ? stateBadge(state) : badge("info", `${state} ${progress.percent}%`);
}

function duration({ started, completed }) {
  return format.seconds(started && completed ? (new Date(completed) - new Date(started)) / 1000 : null);
}
