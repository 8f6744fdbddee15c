// The routes of the REST API that the dashboard uses, and how often it polls each.

import { request } from "./core/http.js";
import { poll } from "./core/poll.js";
import { queryString } from "./core/router.js";

const BACKUP_LIMIT = 50;

const clusterPath = (path, { namespace, name }, params) =>
  `/api/database/${path}${queryString({ namespace, cluster: name, ...params })}`;

export const session = () => poll("/api/session", 60_000);
export const overview = (cluster) => poll(clusterPath("overview", cluster), 1000);
export const permissions = (cluster) => poll(clusterPath("permissions", cluster), 60_000);
export const metrics = (cluster, seconds) =>
  poll(clusterPath("metrics", cluster, { seconds }), seconds > 3600 ? 60_000 : 10_000);
export const insights = (cluster, intervalMs = 15_000) => poll(clusterPath("insights", cluster), intervalMs);
export const queries = (cluster, range) => poll(clusterPath("queries", cluster, { range }), 15_000);
export const activity = (cluster) => poll(clusterPath("activity", cluster), 2000);
export const inspection = (cluster, topic) => poll(clusterPath(`inspect/${topic}`, cluster), 30_000);
export const forecast = (cluster) => poll(clusterPath("forecast", cluster), 60_000);
export const backups = (cluster) => poll(clusterPath("backup", cluster, { action: "list", limit: BACKUP_LIMIT }), 5000);
export const recovery = (cluster) => poll(clusterPath("recovery", cluster), 5000);
export const migrations = (cluster, intervalMs = 5000) => poll(clusterPath("migrations/status", cluster), intervalMs);
export const maintenance = (cluster) => poll(clusterPath("maintenance", cluster), 30_000);
export const audit = (cluster) => poll(clusterPath("audit", cluster), 60_000);
export const events = (cluster) => poll(clusterPath("events", cluster), 5000);
export const deletedClusters = (namespace) => poll(`/api/clusters/deleted${queryString({ namespace })}`, 30_000);
export const operation = ({ watch }) => poll(watch, 1000);

/** A large fleet is expensive to list, so it is polled less often. */
export function fleet(namespace) {
  const resource = poll(`/api/clusters${queryString({ namespace })}`, 1000);
  resource.intervalMs = Math.max(1000, 3 * (resource.durationMs ?? 0));
  return resource;
}

export const cancel = (cluster, id) => request(clusterPath("activity/cancel", cluster), { id });
export const promote = (cluster, nodeId) => request(clusterPath("replication/promote", cluster), { nodeId });
export const startBackupOrRestore = (cluster, body, key) => request(clusterPath("backup", cluster), body, key);
export const startDrill = (cluster, body, key) => request(clusterPath("drill", cluster), body, key);
