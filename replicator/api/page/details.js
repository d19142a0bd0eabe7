// The detail panel: a cluster with its outage prediction, or a service. Uses the helpers in page.js.
"use strict";

function open(title, ...body) {
  put($("detail-title"), title);
  $("detail-body").replaceChildren(...body);
  if (!$("detail").open) $("detail").showModal();
}

function command(text) {
  const shown = make("pre", {}, text);
  const copy = make("button", { type: "button" }, "Copy");
  copy.addEventListener("click", async () => {
    getSelection().selectAllChildren(shown); // allows a manual copy if clipboard access is denied
    await navigator.clipboard.writeText(text);
    put(copy, "Copied");
  });
  return make("div", { className: "command" }, shown, copy);
}

/** Renders the agents' findings about a cluster. Those that many agents share are folded. */
function reportsAbout(name) {
  const groups = new Map();
  for (const finding of findings().filter(({ about, by }) => (about || by) === name)) {
    groups.set(finding.key, [...(groups.get(finding.key) ?? []), finding]);
  }
  return [...groups.values()].flatMap((group) => {
    const lines = group.map((finding) => make("p", {}, `In ${finding.by}: ${finding.message}${finding.cure ? `; ${finding.cure}` : ""}.`));
    if (lines.length <= MAX_NAMES) return lines;
    return [lines[0], make("details", {}, make("summary", {}, plural(lines.length - 1, "similar report")), ...lines.slice(1))];
  });
}

function showCluster(name) {
  const drained = drainOf(name);
  const how = `--operator mesh/operator --agent ${location.host}`;
  const reports = reportsAbout(name);
  const wanted = drained
    ? [`Drained by ${drained.by}${drained.reason ? `: ${drained.reason}` : ""}. To end the drain:`,
      `replicator undrain ${name} ${how}`]
    : ["To move its traffic to the other clusters, run:",
      `replicator drain ${name} --reason "…" ${how}`];
  const path = pathOf(name);
  open(name, ...(reports.length ? reports : [make("p", {}, `No fault in this cluster is reported by ${listed(statuses().map((status) => status.agent.cluster))}.`)]),
    path ? make("p", {}, `Data path: ${path.state}${path.detail && ` (${path.detail})`}.`) : "",
    make("h3", {}, `What if ${name} goes down?`), whatIf(name),
    make("h3", {}, drained ? "Drained" : "Drain"), make("p", {}, wanted[0]), command(wanted[1]),
    make("p", { className: "quiet" }, "This page is read-only, because decisions must be signed with an operator's key."));
}

async function explain(service, at) {
  const me = known.status.agent.cluster;
  const where = make("select", { "aria-label": "As seen in" },
    ...known.status.clusters.map(({ cluster }) => make("option", { value: cluster, selected: cluster === at }, cluster)));
  where.addEventListener("change", () => explain(service, where.value));
  const body = make("div", {}, make("p", { className: "quiet" }, "Loading …"));
  open(`${service.namespace}/${service.service}`, make("p", {}, "As seen in ", where), body);
  const query = new URLSearchParams({ namespace: service.namespace, service: service.service });
  try {
    const prefix = at === me ? "" : `at/${at}/`;
    const data = await request(`${prefix}explain?${query}`);
    body.replaceChildren(...renderExplanation(data, openConnections(prefix, `${data.namespace}/${data.service}`)));
  } catch (error) {
    body.replaceChildren(make("p", {}, `Could not query ${at}: ${error.message}`));
  }
}

const COUNT_MS = 12000;

/** Returns an element that fills with the node agents' count of a service's open connections. */
function openConnections(prefix, service) {
  const part = make("div", { id: "connections" }, make("p", { className: "quiet" }, "Counting open connections …"));
  fetchCount(prefix, service)
    .then((count) => part.replaceChildren(...renderCount(count)))
    .catch((error) => part.replaceChildren(make("p", { className: "quiet" }, `Open connections are unknown: ${error.message}`)));
  return part;
}

/** Polls until the agent has a count that began after the first request. */
async function fetchCount(prefix, service) {
  const began = performance.now();
  for (let waited = 0; waited < COUNT_MS; waited = Math.floor(performance.now() - began)) {
    const count = await request(`${prefix}connections?${new URLSearchParams({ service, within_ms: waited })}`);
    if (!count.node_agents || (count.age_seconds !== null && count.age_seconds * 1000 <= performance.now() - began)) return count;
    await new Promise((resolve) => setTimeout(resolve, 250));
  }
  throw new Error("the agent gave no count in time");
}

function renderCount({ node_agents: nodeAgents, items, uncounted: gaps, counts_direct: countsDirect, excluded_nodes: excluded }) {
  if (!nodeAgents) return [make("p", { className: "quiet" }, "Only new connections follow a route, and open ones stay: this cluster has no node agents.")];
  const uncounted = countsDirect ? gaps : [...gaps, { reason: "its agent is too old to count those of ingress controllers and headless clients" }];
  const none = excluded ? "none on the covered nodes" : "none";
  const rows = items.map((row) => `${row.connections} to ${row.cluster ?? "no cluster"} (${row.stay ?? "to be closed"})`);
  const where = ({ nodes }) => (nodes ? ` on ${plural(nodes.count, "node")} (${nodes.names.join(", ")})` : "");
  return [
    rows.length || !uncounted.length ? make("p", {}, `Open connections: ${rows.join(", ") || none}.`) : "",
    ...uncounted.map((gap) => make("p", { className: "quiet" }, `Open connections${where(gap)} are unknown: ${gap.reason}.`)),
    excluded ? make("p", { className: "quiet" }, `Open connections${where({ nodes: excluded })} are neither counted nor closed: the node agents' placement excludes these nodes.`) : "",
  ];
}

/** Renders a service's routes, connections and warnings, then its endpoints by cluster. */
function renderExplanation(data, connections) {
  const by = new Map();
  for (const endpoint of data.endpoints) {
    const cluster = endpoint.item.tag.slice(0, endpoint.item.tag.lastIndexOf(":"));
    by.set(cluster, [...(by.get(cluster) ?? []), endpoint]);
  }
  const parts = [
    ...(data.cause ? [renderCause(data.cause)] : []),
    ...(data.routes ?? []).flatMap(renderRoute),
    connections,
    ...(data.warnings ?? []).map((text) => make("p", { className: "bad" }, text)),
    ...data.notes.map((note) => make("p", {}, `Note: ${note}.`)),
  ];
  for (const [cluster, all] of by) {
    const ready = all.filter((endpoint) => endpoint.item.ready).length;
    parts.push(make("h3", {}, `${cluster}: ${ready} of ${all.length} published as ready`));
    for (const { item, told: sentences, why } of all.slice(0, 100)) {
      const summary = make("summary", {}, `${item.address} ${item.ready ? "ready" : "not ready"}`);
      if (why && cluster !== data.cluster) summary.append(make("span", { className: "quiet" }, `, but ${why}`));
      parts.push(make("details", {}, summary, ...sentences.map((text) => make("p", {}, text))));
    }
    if (all.length > 100) {
      parts.push(make("p", { className: "quiet" }, `${all.length - 100} more: replicator explain ${data.namespace}/${data.service}`));
    }
  }
  const first = parts.find((part) => part.tagName === "DETAILS");
  if (first) first.open = true;
  return parts;
}

function renderCause({ clients, message, details, not_exporting: absent, cure }) {
  const reasons = [message, ...details, ...(absent.length ? [`it is not exported by ${absent.join(", ")}`] : [])];
  const who = clients ? `Clients of ${clients}` : "Clients";
  return make("p", { className: "bad" }, `${who} have no working endpoint because ${reasons.join("; ")}. Next step: ${cure}.`);
}

function renderRoute(route) {
  const since = route.outcome === "normal" ? "" : ` Since ${new Date(nanotime(route.since)).toLocaleString()}.`;
  return [
    make("h3", { className: route.fault ? "bad" : "" }, `${route.title}: ${(since && route.dated_message) || route.message + since}`),
    make("p", { className: "quiet" }, `Policy: ${route.policy}`),
    ...route.clusters.map((part) => make("p", {}, `${part.message}: ${part.state}, ${part.in_use} of ${plural(part.endpoints, "endpoint")} in use.`)),
  ];
}

// ---- what if a cluster goes down? ---------------------------------------------------------------

const EFFECTS = { lost: "no endpoints", below_min_ready: "below min-ready", moved: "moves" };
const MAX_IMPACT_ROWS = 50; // per client cluster
const MAX_IMPACT_PAGES = 1000;
const IMPACT_REQUESTS = 3; // a browser opens six connections, and queued requests would time out

/** Returns an element that fills with the prediction of every other cluster's agent. */
function whatIf(cluster) {
  const clients = known.status.clusters.map((row) => row.cluster).filter((name) => name !== cluster);
  if (!clients.length) return make("p", {}, "There is no other cluster.");
  const queue = clients.map((name) => ({ name, part: make("div", {}, make("p", { className: "quiet" }, `Checking ${name} …`)) }));
  const parts = make("div", { id: "what-if" }, ...queue.map((entry) => entry.part));
  const total = make("p"), lost = new Set();
  const stillWanted = () => parts.isConnected && $("detail").open;
  let checked = 0;

  async function check({ name, part }) {
    try {
      const impact = await fetchImpact(cluster, name, stillWanted);
      part.replaceChildren(...renderImpact(cluster, name, impact));
      for (const row of impact.items.filter((candidate) => candidate.effect === "lost")) lost.add(`${row.namespace}/${row.service}`);
      checked++;
    } catch (error) {
      part.replaceChildren(make("p", { className: "bad" }, `Could not check ${name}: ${error.message}`));
    }
    part.className = part.querySelector(".bad") ? "urgent" : "";
    const losses = lost.size ? ` ${plural(lost.size, "service")} would be lost: ${listed([...lost].sort())}.` : "";
    put(total, `Checked ${checked} of ${plural(clients.length, "cluster")}.${losses}`);
    if (queue.length && stillWanted()) await check(queue.shift());
  }

  queue.splice(0, IMPACT_REQUESTS).forEach(check);
  return make("div", {}, total, parts);
}

async function fetchImpact(cluster, clientsIn, stillWanted) {
  const prefix = clientsIn === known.status.agent.cluster ? "" : `at/${encodeURIComponent(clientsIn)}/`;
  const query = new URLSearchParams({ cluster });
  const items = [];
  for (let number = 0; number < MAX_IMPACT_PAGES; number++) {
    const page = await request(`${prefix}impact?${query}`);
    items.push(...page.items);
    if (page.next === null) return { items, automatic: page.automatic };
    if (!stillWanted()) break;
    query.set("after", page.next);
  }
  throw new Error("the list is incomplete; run replicator impact");
}

// Numbers each row within its group, so that sorting by that number lets the groups take turns.
function turnsOf(rows, groupOf) {
  const counts = new Map();
  return new Map(rows.map((row) => {
    const group = groupOf(row);
    counts.set(group, (counts.get(group) ?? 0) + 1);
    return [row, counts.get(group)];
  }));
}

function renderImpact(cluster, clientsIn, { items, automatic }) {
  if (!items.length) return [make("p", {}, `Clients in ${clientsIn}: no traffic would move.`)];
  const order = Object.keys(EFFECTS);
  const nameOf = (row) => `${row.namespace}/${row.service}`;
  const count = (effect) => new Set(items.filter((row) => row.effect === effect).map(nameOf)).size;
  const turns = turnsOf(items, (row) => `${row.effect} ${row.namespace}`);
  items.sort((a, b) => order.indexOf(a.effect) - order.indexOf(b.effect) || turns.get(a) - turns.get(b));
  const titles = ["Service", "Effect", "Output", "Traffic would go to"].map((text) => make("th", { scope: "col" }, text));
  const rows = items.slice(0, MAX_IMPACT_ROWS).map((row) => make("tr", { className: row.effect === "moved" ? "" : "bad" },
    ...[nameOf(row), EFFECTS[row.effect] ?? row.effect, row.output, row.after.join(", ") || "–"].map((text) => make("td", {}, text))));
  const totals = `${plural(count("lost"), "service")} lost, ${count("below_min_ready")} below min-ready, ${count("moved")} moved`;
  const more = items.length - rows.length;
  return [
    make("details", { open: count("lost") > 0 && known.status.clusters.length <= DENSE },
      make("summary", { className: count("lost") ? "bad" : "" }, `Clients in ${clientsIn}: ${totals}`),
      make("div", { className: "wide" }, make("table", {}, make("tr", {}, ...titles), ...rows)),
      more ? make("p", { className: "quiet" }, `${more} more: replicator impact ${cluster}`) : ""),
    automatic ? "" : make("p", { className: "quiet" }, `Probes from ${clientsIn} have not verified ${cluster}, so failover may need a drain.`),
  ];
}
