// How to reach the database from an application and from a laptop. No credential is read or shown.

import { card, facts, table } from "../components/basics.js";
import { codeBlock, commandBlock } from "../components/code.js";
import { emptyState } from "../components/states.js";
import { h } from "../core/dom.js";

const SERVICES = [
  { purpose: "home", target: "The home writer", key: "home-uri" },
  { purpose: "write", target: "The primary", key: "uri" },
  { purpose: "pooledWrite", target: "The primary, through the pooler", key: "pooler-uri" },
  { purpose: "read", target: "The replicas" },
  { purpose: "pooledRead", target: "The replicas, through the pooler", key: "pooler-ro-uri" },
  { purpose: "any", target: "Every ready instance" },
];

const section = (title, ...content) => card(title, null, h("div.card-body.stack", content));

export function connectPage({ cluster, overview: { summary, replication, endpoints, connection } }) {
  const isSqlite = summary.engine === "sqlite";
  if (!connection) return localDatabase(endpoints.write, isSqlite);
  if (!connection.secret) return h("div.card", emptyState("connect", "No endpoints yet", summary.message));
  if (isSqlite) return sqliteApplication(cluster, connection);
  const options = replication.mode === "follow" || (!summary.primary && summary.instances > 1) ? ["--replica"] : [];
  return [
    section(
      "From an application",
      codeBlock("container settings", environment(connection, endpoints.home ? "home-uri" : "uri")),
      h("p.prose", "Use TLS, with the Secret's `ca.crt`. Node.js drivers need it as `ssl: {ca}`."),
      facts([
        ["Secret", connection.secret],
        ["Database", connection.database],
        ["Port", "5432"],
      ]),
    ),
    serviceList(endpoints),
    section(
      "From your machine",
      h("p.prose", "Open psql, or a local port with a URL for any other client."),
      ["psql", "connect"].map((verb) => commandBlock(verb, cluster, ...options)),
    ),
  ];
}

function environment({ secret }, key = "uri") {
  return `env:
  - name: DATABASE_URL
    valueFrom: {secretKeyRef: {name: ${secret}, key: ${key}}}`;
}

function serviceList(endpoints) {
  const columns = [
    { title: "Routes to", class: "nowrap", cell: ({ target }) => target },
    { title: "Host", class: "wide", cell: ({ purpose }) => h("code", endpoints[purpose]) },
    { title: "URL in the Secret", class: "nowrap", cell: ({ key }) => key && h("code", key) },
  ];
  const rows = SERVICES.filter(({ purpose }) => endpoints[purpose]);
  return card("Services", null, table({ label: "Services", columns, rows, key: ({ purpose }) => purpose }));
}

function sqliteApplication({ name }, connection) {
  const template = `metadata:
  labels: {matriarch.dev/sqlite: ${name}}
spec:
  securityContext: {fsGroup: 999, fsGroupChangePolicy: OnRootMismatch}
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector: {matchLabels: {matriarch.dev/sqlite: ${name}}}
  containers:
    - name: app
${environment(connection).replace(/^/gm, "      ")}
      volumeMounts:
        - {name: database, mountPath: ${connection.mountPath}}
  volumes:
    - {name: database, persistentVolumeClaim: {claimName: ${connection.claim}}}`;
  return section(
    "From an application",
    h("p.prose", "All Pods that open the file must run on one node. Add this to the application's Pod template:"),
    codeBlock("Pod template", template),
  );
}

function localDatabase(address, isSqlite) {
  return section(
    "From an application",
    h("p.prose", "Set `DATABASE_URL` to this URL", isSqlite ? "." : ", with your own role, password and TLS settings."),
    codeBlock("URL", isSqlite ? `file:${address}` : `postgresql://USER:PASSWORD@${address}`),
  );
}
