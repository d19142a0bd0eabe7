// What every other cluster's agent predicts for the outage of a cluster.
"use strict";

const EFFECTS = { lost: "no endpoints", below_min_ready: "below min-ready", moved: "moves" };
const MAX_IMPACT_ROWS = 50; // per client cluster
const MAX_IMPACT_PAGES = 1000;
const IMPACT_POLL_MS = 500; // for each client cluster, so that many of them do not mean more requests

/** Returns the elements of the prediction, and the answers that they show. */
function whatIf(cluster) {
  const clients = known.status.clusters.map((row) => row.cluster).filter((name) => name !== cluster);
  if (!clients.length) return { body: [paragraph("There is no other cluster.")], shown: [] };
  const options = { every: IMPACT_POLL_MS * Math.max(4, clients.length), load: loadImpact, isSlow: true };
  const shown = clients.map((name) => needOf(name, `impact?${new URLSearchParams({ cluster })}`, options));
  const parts = shown.map(({ data, error }, number) => {
    const name = clients[number];
    const waiting = error ? paragraph(`Could not check ${name}: ${error}`, "bad") : paragraph(`Checking ${name} …`, "quiet");
    const part = make("div", { "data-key": name }, ...(data ? renderImpact(cluster, name, data) : [waiting]),
      data?.leftBehind.length && paragraph(`Clients of ${listed(data.leftBehind)} in ${name} may still have open connections to ${cluster}, which their route has left.`));
    part.className = part.querySelector(".bad") ? "urgent" : "";
    return part;
  });
  const impacts = shown.map((answer) => answer.data).filter(Boolean);
  const lost = new Set(impacts.flatMap((impact) => impact.items).filter((row) => row.effect === "lost").map(nameOf));
  const losses = lost.size ? ` ${plural(lost.size, "service")} would be lost: ${listed([...lost].sort())}.` : "";
  const total = paragraph(`Checked ${impacts.length} of ${plural(clients.length, "cluster")}.${losses}`);
  return { body: [total, make("div", { id: "what-if" }, ...parts)], shown };
}

/** Fetches all pages of a prediction. The worst effects come first, and namespaces take turns. */
async function loadImpact(path) {
  let page = await request(path);
  const items = [...page.items];
  for (let pages = 1; page.next !== null; pages++) {
    if (pages === MAX_IMPACT_PAGES || !answers.has(path)) throw new Refusal("the list is incomplete; run `replicator impact`");
    page = await request(`${path}&${new URLSearchParams({ after: page.next })}`);
    items.push(...page.items);
  }
  const order = Object.keys(EFFECTS);
  const turns = turnsOf(items, (row) => `${row.effect} ${row.namespace}`);
  items.sort((a, b) => order.indexOf(a.effect) - order.indexOf(b.effect) || turns.get(a) - turns.get(b));
  return { items, automatic: page.automatic, leftBehind: await loadLeftBehind(path) };
}

/** Names the services whose routes have left the cluster in question, but whose connections may not have. */
async function loadLeftBehind(impactPath) {
  const count = await request(`${impactPath.replace("impact?", "connections?")}&within_ms=${COUNT_AGE_MS}`);
  const rows = [...count.items.filter((row) => row.left), ...(count.former_routes ?? [])];
  return [...new Set(rows.map((row) => row.service))].sort();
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
  const count = (effect) => new Set(items.filter((row) => row.effect === effect).map(nameOf)).size;
  const titles = ["Service", "Effect", "Output", "Traffic would go to"].map((text) => make("th", { scope: "col" }, text));
  const rows = items.slice(0, MAX_IMPACT_ROWS).map((row) => make("tr", { className: row.effect === "moved" ? "" : "bad" },
    ...[nameOf(row), EFFECTS[row.effect] ?? row.effect, row.output, row.after.join(", ") || "–"].map((text) => make("td", {}, text))));
  const totals = `${plural(count("lost"), "service")} lost, ${count("below_min_ready")} below min-ready, ${count("moved")} moved`;
  const more = items.length - rows.length;
  return [
    make("details", { open: count("lost") > 0 && known.status.clusters.length <= DENSE },
      make("summary", { className: count("lost") ? "bad" : "" }, `Clients in ${clientsIn}: ${totals}`),
      make("div", { className: "wide" }, make("table", {}, make("tr", {}, ...titles), ...rows)),
      more ? make("p", { className: "quiet" }, `${more} more: \`replicator impact ${cluster}\``) : ""),
    automatic ? "" : make("p", { className: "quiet" }, `Probes from ${clientsIn} have not verified ${cluster}, so failover may need a drain.`),
  ];
}
