// Map the URL's fragment to a page: #/?namespace=N for the fleet, and #/clusters/NAMESPACE/NAME/PAGE?… for a cluster.

export function currentRoute() {
  const [path, query] = location.hash.replace(/^#\/?/, "").split("?");
  const [section, namespace, name, page] = path.split("/").map(decode);
  const params = Object.fromEntries(new URLSearchParams(query));
  if (section !== "clusters" || !namespace || !name) return { page: "fleet", params };
  return { page: page || "overview", cluster: { namespace, name }, params };
}

export function fleetLink(params = {}) {
  return `#/${queryString(params)}`;
}

export function clusterLink({ namespace, name }, page = "overview", params = {}) {
  return `#/clusters/${encodeURIComponent(namespace)}/${encodeURIComponent(name)}/${page}${queryString(params)}`;
}

/** Return the link to the current page with some parameters changed. Null removes a parameter. */
export function linkWith(changes) {
  const { cluster, page, params } = currentRoute();
  const merged = { ...params, ...changes };
  return cluster ? clusterLink(cluster, page, merged) : fleetLink(merged);
}

export function queryString(params) {
  const query = String(
    new URLSearchParams(Object.entries(params).filter(([, value]) => value != null && value !== "")),
  );
  return query && `?${query}`;
}

function decode(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}
