// What routine reviews need: the latest result of each maintenance task, and the security audit.

import * as api from "../api.js";
import { badge, card, segmented, time } from "../components/basics.js";
import { codeBlock, commandBlock } from "../components/code.js";
import { expandableFinding, findingCounts, findingKey } from "../components/finding.js";
import { icon } from "../components/icons.js";
import { emptyState, withData } from "../components/states.js";
import { h } from "../core/dom.js";
import * as format from "../core/format.js";
import { linkWith } from "../core/router.js";

const RESULT_TONES = { Clean: "good", NeedsAttention: "warning", Unfinished: "warning", Failed: "critical" };
const OUTCOME_TONES = { done: "good", skipped: "neutral", unfinished: "warning", failed: "critical" };
const SEVERITIES = ["critical", "warning", "info"];

export function reviewsPage(context) {
  const isSecurity = context.params.show === "security";
  const views = [
    { label: "Maintenance", href: linkWith({ show: null }), current: !isSecurity },
    { label: "Security audit", href: linkWith({ show: "security" }), current: isSecurity },
  ];
  return [h("div.row", segmented("Review", views)), isSecurity ? securityView(context) : maintenanceView(context)];
}

function maintenanceView({ cluster, session }) {
  return withData(api.maintenance(cluster), "maintenance reports", ({ reports, notChecked }) => {
    if (!reports.length && !notChecked.length) return noReport(session);
    const reportCards = reports.map((report, index) => {
      const isLatest = reports.findIndex(({ subject }) => subject === report.subject) === index;
      const title = isLatest ? "Last maintenance" : "Earlier tasks";
      const isMember = session.mode !== "local" && report.subject !== cluster.name;
      const drawn = reportCard(isMember ? `${title} of ${report.subject}` : title, report);
      return { ...drawn, key: `${report.subject}/${report.finishedAt}/${report.summary}` }; // titles can repeat
    });
    return [reportCards, notChecked.length > 0 && card("Not checked", null, noteList(notChecked))];
  });
}

function noReport(session) {
  const hint =
    session.mode === "local"
      ? ["Run the daily tasks on this machine:", codeBlock("maintain command", "matriarch maintain")]
      : ["A MaintenanceSchedule runs the daily to quarterly tasks, and keeps their reports."];
  return h("div.card", emptyState("reviews", "No maintenance report", ...hint));
}

function reportCard(title, { result, finishedAt, summary, tasks }) {
  const findings = uniqueFindings(tasks);
  return card(
    title,
    h("span.row", badge(RESULT_TONES[result], format.words(result)), h("span.muted", time(finishedAt))),
    h("div.card-body", h("p.prose", summary)),
    section("Findings", findings.map(findingItem)),
    section("Tasks", tasks.map(taskItem)),
  );
}

/** Several tasks can report the same finding. */
function uniqueFindings(tasks) {
  const byKey = new Map(tasks.flatMap((task) => task.findings).map((finding) => [findingKey(finding), finding]));
  return [...byKey.values()].sort((a, b) => SEVERITIES.indexOf(a.severity) - SEVERITIES.indexOf(b.severity));
}

function taskItem({ name, outcome, lines }) {
  const [first, ...others] = lines;
  const headline = [
    badge(OUTCOME_TONES[outcome], format.words(outcome)),
    h("div", h("strong", name), first && h("p.muted", first)),
  ];
  if (!others.length) return h("li", { key: name }, h("div.summary-line.static", headline));
  const rest = others.map((line) => h("p.prose", line));
  return h(
    "li",
    { key: name },
    h("details.finding", h("summary.summary-line", headline, icon("chevron")), h("div.finding-body.stack.part", rest)),
  );
}

function securityView({ cluster, session }) {
  return withData(api.audit(cluster), "the security audit", ({ parts }) =>
    parts.map((part) => auditCard(part, cluster, session)),
  );
}

function auditCard({ scope, subject, checkedAt, findings, notChecked }, cluster, session) {
  const title = scope === "kubernetes" ? "Kubernetes objects" : "Database";
  const isStored = scope === "database" && session.mode !== "local";
  const origin = checkedAt && `This result is from the maintenance run of ${format.dateTime(checkedAt)}. `;
  const auditNow = h(
    "div.card-body.stack.part",
    h("p.prose", origin, "To audit the database now, run:"),
    commandBlock("audit", { ...cluster, name: subject }),
  );
  return card(
    subject === cluster.name ? title : `${title} of ${subject}`,
    h("span.muted", findingCounts(findings), checkedAt ? ["checked ", time(checkedAt)] : "not checked"),
    isStored && auditNow,
    findings.length > 0 && h("ul.list", findings.map(findingItem)),
    checkedAt && !findings.length && h("div.card-body", h("p", "The checks that ran found nothing.")),
    notChecked.length > 0 && [h("header", h("h3", "Not checked")), noteList(notChecked)],
  );
}

/** The members of a cluster can each have the same finding. */
function findingItem(finding) {
  return h("li", { key: [finding.evidence.member, findingKey(finding)].join("/") }, expandableFinding(finding));
}

function section(title, items) {
  return items.length > 0 && [h("header", h("h3", title)), h("ul.list", items)];
}

/** The heading above the list makes the notes' own prefix redundant. */
function noteList(notes) {
  const texts = notes.map((note) => note.replace(/^Not checked: (.)/, (_, first) => first.toUpperCase()));
  return h(
    "ul.list",
    texts.map((text) => h("li", h("p", text))),
  );
}
