// What can be restored, the evidence that it can, and the lists of backups, drills and restores.

import { actionButton, openDialog } from "../actions/dialog.js";
import { drill } from "../actions/drill.js";
import { localSteps, restore } from "../actions/restore.js";
import * as api from "../api.js";
import { assessmentView } from "../components/assessment.js";
import { backupName, isRestorable } from "../components/backup-name.js";
import { badge, card, notice, stateBadge, stats, table, time } from "../components/basics.js";
import { codeBlock, commandBlock } from "../components/code.js";
import { copyDetails } from "../components/copy.js";
import { onlyLocalNotice } from "../components/only-local.js";
import { emptyState, withData } from "../components/states.js";
import { gapsBetween, timeline } from "../components/timeline.js";
import { h } from "../core/dom.js";
import * as format from "../core/format.js";
import { linkWith } from "../core/router.js";

const DRILL_COLUMNS = [
  { title: "Drill", class: "wide", cell: (d) => [d.schedule, h("div.muted", d.message)] },
  { title: "Result", cell: (d) => stateBadge(d.result) },
  { title: "Recovery time", class: "numeric", cell: (d) => format.seconds(d.rtoSeconds) },
  { field: "rpoSeconds", title: "Data loss, at most", class: "numeric", cell: (d) => format.seconds(d.rpoSeconds) },
  { title: "Finished", class: "numeric", cell: (d) => time(d.completed) },
];

// A stale status or a lost database also changes what this page means.
const concernsRecovery = ({ area, type }) =>
  ["backups", "data"].includes(area) || ["StatusCurrent", "Available"].includes(type);

/** The context has no overview if the cluster was deleted. */
export function backupsPage(context) {
  const { cluster, overview, session } = context;
  const [recovery, list] = [api.recovery(cluster), api.backups(cluster)];
  const backups = list.data?.backups ?? [];
  const isLocal = session.mode === "local";
  const data = recovery.data;
  return [
    overview?.assessment && assessmentView(overview.assessment, concernsRecovery),
    data?.isDeleted && notice("warning", "This cluster was deleted.", "Its backups can be restored to a new cluster."),
    onlyLocalNotice(data),
    withData(recovery, "the restorable range", () => [
      figures(data, backups, context),
      restorableRange(data, backups, context),
      data.restores.length > 0 && restoreList(data, context),
      isLocal && backups.some(isRestorable) && restoreCard(data),
    ]),
    withData(list, "backups", () => backupList(list.data, context)),
    data && overview && (data.newestBackupAt || data.drills.length > 0) && drillList(data, context),
    !isLocal && data?.windows.length > 0 && overview?.summary.engine === "postgresql" && undoCard(cluster),
  ];
}

function drillList({ drills, isDrilling, schedules }, context) {
  const aside = isDrilling ? badge("info", "Running") : actionButton(drill, { ...context, schedules });
  const columns = DRILL_COLUMNS.filter(({ field }) => !field || drills.some((d) => d[field] != null));
  const list = drills.length
    ? table({ label: "Drills", columns, rows: drills, key: (d) => d.schedule + d.completed })
    : h("p.card-body.muted", "A drill proves that the newest data can be restored, and measures how long that takes.");
  return card("Restore drills", aside, list);
}

function restoreList({ restores, copies }, { cluster, params, session }) {
  const copyOf = (r) => copies.find((copy) => copy.restore === r.name);
  const isOpen = (r) => r.name === params.open;
  const source = (r) => {
    if (r.recoveryTime) return `The state of ${format.dateTime(r.recoveryTime)}`;
    return backupName({ name: r.backup, backupId: r.backupId }, session) ?? "The newest data";
  };
  const target = (r) => {
    if (!copyOf(r)) return `${r.cluster}${r.inPlace ? " (in place)" : ""}`;
    return h(
      "a",
      { href: linkWith({ open: isOpen(r) ? null : r.name }), "aria-expanded": String(isOpen(r)) },
      r.cluster,
    );
  };
  const columns = [
    { title: "Restored", class: "wide", cell: (r) => [source(r), h("div.muted", r.message)] },
    { title: "State", cell: stateCell },
    { title: "Target", class: "nowrap", cell: target },
    { title: "Duration", class: "numeric", cell: duration },
    { title: "Created", class: "numeric", cell: (r) => time(r.created) },
  ];
  const detail = (r) => isOpen(r) && copyOf(r) && copyDetails(cluster, copyOf(r));
  return card("Restores", null, table({ label: "Restores", columns, rows: restores, key: (r) => r.name, detail }));
}

function undoCard(cluster) {
  const text = "List recent transactions, to revert one and keep all later writes. Nothing changes without `--apply`.";
  const command = commandBlock("undo", cluster, "--since 1h");
  return card("Undo a mistake", null, h("div.card-body.stack", h("p.prose", text), command));
}

function restoreCard({ restoreCommand }) {
  const steps = `${localSteps(restoreCommand)} It restores the newest data. For an earlier state, use Restore.`;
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

// Without a schedule in `matriarch serve`, the next backup is unknown: cron or another process may take it.
function figures(recovery, backups, { overview, session }) {
  const { drills, windows, schedules, isDeleted } = recovery;
  const isLocal = session.mode === "local";
  const rows = backups.find((b) => isRestorable(b) && b.rows != null)?.rows;
  const covered = windows.reduce((sum, { start, end }) => sum + (new Date(end) - new Date(start)) / 1000, 0);
  const provedAt = overview?.assessment?.restoreProvedAt;
  const lastDrill = drills[0] ?? (provedAt && { result: "Passed", completed: provedAt });
  return stats([
    lastBackup(recovery),
    isLocal && rows != null && { label: "Rows", value: format.number(rows), detail: "in the last logical backup" },
    overview?.assessment && (!isLocal || schedules.length > 0) && nextBackup(recovery),
    !isDeleted && {
      label: "Point-in-time recovery",
      value: windows.length ? format.seconds(covered) : "Not available",
      detail: windows.length ? ["latest point ", time(windows.at(-1).end)] : "no stored changes can be restored",
    },
    lastDrill && {
      label: "Last drill",
      value: lastDrill.result,
      detail: time(lastDrill.completed),
      tone: lastDrill.result === "Passed" ? "good" : "critical",
    },
  ]);
}

function restorableRange({ windows, isDeleted }, backups, context) {
  const dots = backups
    .filter((b) => isRestorable(b) && b.completed)
    .map((b) => ({ time: b.completed, label: backupName(b, context.session) }));
  if (!windows.length && !dots.length) return null;
  const migrations = isDeleted ? [] : (api.migrations(context.cluster, 30_000).data?.migrations ?? []);
  const deploys = migrations
    .flatMap(({ history }) => history)
    .filter(({ deployed }) => deployed)
    .map(({ name, deployed }) => ({ time: deployed, label: `Deploy of ${name}` }));
  const onPick = (time) => openDialog(restore, { ...context, time });
  const pickLatest = () => onPick(Date.parse(windows.at(-1).end));
  const period = ({ start, end }) => `${format.dateTime(start)} to ${format.dateTime(end)}`;
  return card(
    "Restorable range",
    windows.length > 0 && h("button.button", { onclick: pickLatest, "aria-haspopup": "dialog" }, "Pick a time"),
    h(
      "div.card-body",
      timeline({ windows, backups: dots, deploys, onPick }),
      windows.map((window) => h("p.muted", `Restorable: ${period(window)}`)),
      gapsBetween(windows).map((gap) => h("p", badge("critical", "Gap"), ` ${period(gap)}`)),
    ),
  );
}

function backupList({ backups, total }, context) {
  if (!backups.length)
    return card("Backups", null, emptyState("backups", "No backups yet", "Take the first one with Back up."));
  const restoreButton = (b) =>
    isRestorable(b) && actionButton(restore, { ...context, backup: b }, `Restore ${backupName(b, context.session)}`);
  const columns = [
    {
      title: "Backup",
      class: "wide",
      cell: (b) => [
        backupName(b, context.session),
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
