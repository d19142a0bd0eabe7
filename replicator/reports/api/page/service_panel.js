// A service's panel: its routes, open connections, history and endpoints, as one cluster's agent sees them.
"use strict";

const COUNT_POLL_MS = 1000;
const COUNT_AGE_MS = 5000; // the node agents count again after this long
const MAX_COUNT_SECONDS = 15; // an older count is not shown
const MAX_ENDPOINTS = 100; // per cluster

let explanationOfEndpoints = null;

function servicePanel(cluster) {
  if (serviceMistake()) return { body: [paragraph(serviceMistake(), "bad")] };
  const answer = needExplanation(cluster), { data } = answer;
  const record = needPastRoutes(cluster);
  if (!data) return { body: [answer.error ? paragraph(`Could not query ${cluster}: ${answer.error}`, "bad") : paragraph("Loading …", "quiet")] };
  const query = new URLSearchParams({ service: view.service, within_ms: COUNT_AGE_MS });
  const count = needOf(cluster, `connections?${query}`, { every: COUNT_POLL_MS });
  const body = [
    data.cause && renderCause(data.cause),
    ...(data.routes ?? []).flatMap(renderRoute),
    make("div", { id: "connections" }, ...openConnections(count)),
    ...(data.warnings ?? []).map((text) => paragraph(text, "bad")),
    ...(data.notes ?? []).map((note) => paragraph(`Note: ${note}.`)),
    renderPast(cluster, record),
  ];
  return { body, shown: [answer, count, record], explanation: data };
}

/** Renders the selected service's changes of route, the latest first. */
function renderPast(cluster, record) {
  const routes = record.data?.items.filter((route) => route.service === view.service).reverse() ?? [];
  const titles = ["From", "Lasted", "Route"].map((text) => make("th", { scope: "col" }, text));
  const rows = routes.map((route) => {
    const length = route.outcome === "normal" ? "–" : lasted([route], record.data.now);
    const cells = [moment(nanotime(route.at)), length, `${routeLabel(route)}: ${route.message}`];
    return make("tr", { className: OUTCOME_MARKS[route.outcome] ?? "" }, ...cells.map((text) => make("td", {}, text)));
  });
  return make("div", { id: "past" },
    make("h3", {}, "History"),
    rows.length ? make("table", {}, make("tr", {}, ...titles), ...rows) : record.data && paragraph("No change of route is recorded."),
    paragraph(recordExtent(cluster, record) || "Loading …", "quiet"));
}

function openConnections({ data: count, error }) {
  if (!count && error) return [paragraph(`Open connections are unknown: ${error}`, "quiet")];
  const isRecent = count && (!count.node_agents || (count.age_seconds ?? Infinity) <= MAX_COUNT_SECONDS);
  return isRecent ? renderCount(count) : [paragraph("Counting open connections …", "quiet")];
}

function renderCount({ node_agents: nodeAgents, items, uncounted, excluded_nodes: excluded }) {
  if (!nodeAgents) return [make("p", { className: "quiet" }, "Only new connections follow a route, and open ones stay: this cluster has no node agents.")];
  const none = excluded ? "none on the covered nodes" : "none";
  const rows = items.map((row) => `${row.connections} to ${row.cluster ?? "no cluster"} (${row.stay ?? "to be closed"})`);
  const where = ({ nodes }) => (nodes ? ` on ${plural(nodes.count, "node")} (${nodes.names.join(", ")})` : "");
  return [
    rows.length || !uncounted.length ? make("p", {}, `Open connections: ${rows.join(", ") || none}.`) : "",
    ...uncounted.map((gap) => make("p", { className: "quiet" }, `Open connections${where(gap)} are unknown: ${gap.reason}.`)),
    excluded ? make("p", { className: "quiet" }, `Open connections${where({ nodes: excluded })} are neither counted nor closed: the node agents' placement excludes these nodes.`) : "",
  ];
}

function renderCause({ clients, message, details, not_exporting: absent, cure }) {
  const reasons = [message, ...details, ...(absent.length ? [`it is not exported by ${absent.join(", ")}`] : [])];
  const who = clients ? `Clients of ${clients}` : "Clients";
  return make("p", { className: "bad" }, `${who} have no working endpoint because ${reasons.join("; ")}. Next step: ${cure}.`);
}

function renderRoute(route) {
  const since = route.outcome === "normal" ? "" : ` Since ${moment(nanotime(route.since))}.`;
  return [
    make("h3", { className: isFailing(route) ? "bad" : "" }, `${route.title}: ${(since && route.dated_message) || route.message + since}`),
    make("p", { className: "quiet" }, `Policy: ${route.policy}`),
    ...route.clusters.map((part) => make("p", {}, `${part.message}: ${part.state}, ${part.in_use} of ${plural(part.endpoints, "endpoint")} in use.`)),
  ];
}

/** Renders an explanation's endpoints by cluster. They are many, so only a new answer redraws them. */
function showEndpoints(data) {
  if (data === explanationOfEndpoints) return;
  explanationOfEndpoints = data;
  const clusterOf = ({ item }) => item.tag.slice(0, item.tag.lastIndexOf(":"));
  const endpoints = data?.endpoints ?? [];
  const parts = [];
  for (const cluster of new Set(endpoints.map(clusterOf))) {
    const all = endpoints.filter((endpoint) => clusterOf(endpoint) === cluster);
    const ready = all.filter((endpoint) => endpoint.item.ready).length;
    parts.push(make("h3", {}, `${cluster}: ${ready} of ${all.length} published as ready`));
    for (const { item, told, why } of all.slice(0, MAX_ENDPOINTS)) {
      const summary = make("summary", {}, `${item.address} ${item.ready ? "ready" : "not ready"}`);
      if (why && cluster !== data.cluster) summary.append(make("span", { className: "quiet" }, `, but ${why}`));
      parts.push(make("details", { "data-key": `${cluster} ${item.address}` }, summary, ...told.map((text) => paragraph(text))));
    }
    if (all.length > MAX_ENDPOINTS) parts.push(paragraph(`${all.length - MAX_ENDPOINTS} more: \`replicator explain ${nameOf(data)}\``, "quiet"));
  }
  const first = parts.find((part) => part.tagName === "DETAILS");
  if (first) first.open = true;
  patch($("endpoints"), parts);
}
