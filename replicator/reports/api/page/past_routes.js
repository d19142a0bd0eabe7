// The routes that a cluster's clients have followed, and the outages that those belong to.
"use strict";

const PAST_ROUTES_POLL_MS = 1000;
const MAX_ROUTE_PAGES = 50;
const OUTAGE_GAP_MS = 60000; // one fault can reach its services this far apart
const GRAVITY = ["normal", "failover", "last_resort", "no_endpoints"];
const OUTCOME_MARKS = { failover: "warning", last_resort: "bad", no_endpoints: "bad" };

const outagesByRoutes = new WeakMap(); // grouping is too slow to repeat in each rendering

const needPastRoutes = (cluster) => needOf(cluster, "past-routes", { every: PAST_ROUTES_POLL_MS, load: loadPastRoutes, isSlow: true });

/** Fetches a record. It can be long, so a known one is kept until a route begins or ends. */
async function loadPastRoutes(path) {
  const before = answers.get(path)?.data;
  if (before) {
    const recent = await requestRoutes(path, before.now);
    const isNew = (route) => BigInt(route.until ?? route.at) >= BigInt(before.now);
    const isSameRecord = recent.began === before.began && BigInt(recent.now) >= BigInt(before.now);
    if (isSameRecord && !recent.items.some(isNew)) return { ...before, now: recent.now };
  }
  return requestRoutes(path, 0);
}

/** Joins the pages of a record, oldest route first. `next` remains set if there are too many. */
async function requestRoutes(path, since) {
  const record = await request(`${path}?since=${since}`);
  for (let pages = 1; record.next !== null && pages < MAX_ROUTE_PAGES; pages++) {
    const page = await request(`${path}?${new URLSearchParams({ since, after: record.next })}`);
    record.items.push(...page.items);
    record.incomplete.push(...page.incomplete);
    record.next = page.next;
  }
  record.items.sort((a, b) => Number(BigInt(a.at) - BigInt(b.at)));
  return record;
}

/** Says what a cluster's record covers, or why there is none. */
function recordExtent(cluster, { data, error }) {
  if (!data) return error && `Could not list the routes of ${cluster}: ${error}`;
  return sentences([
    `This covers only the clients in ${cluster}, since its agent became the leader at ${moment(nanotime(data.began))}`,
    "It holds routes, not errors",
    data.incomplete.length && `Of the earlier changes of ${listed(data.incomplete)}, only the gravest are kept`,
    data.next && `The services after ${data.next} are left out; see \`replicator history\``,
  ]);
}

/** Says how long it was from the start of the first of some routes to the end of the last. */
function lasted(routes, now) {
  const [first] = routes;
  const end = routes.reduce((latest, route) => Math.max(latest, nanotime(route.until ?? now)), 0);
  const length = duration(Math.max(0, end - nanotime(first.at)) / 1000);
  return `${first.first ? "at least " : ""}${length}${routes.every((route) => route.until) ? "" : " so far"}`;
}

/** Returns the route with the gravest outcome, and of several such routes one that still applies. */
function gravest(routes) {
  const excess = (route, other) => GRAVITY.indexOf(route.outcome) - GRAVITY.indexOf(other.outcome) || !route.until - !other.until;
  return routes.reduce((worst, route) => (excess(route, worst) > 0 ? route : worst));
}

const routeLabel = ({ outcome, output, shadow }) => `${spaced(outcome)} (${output}${shadow ? ", shadow, not applied" : ""})`;

/**
 * Groups abnormal routes into outages, each a list of routes, oldest first.
 *
 * A route that has a new cause joins the outage that the same cluster has just caused for other
 * services, unless all of those have recovered. Any other route continues an outage of its own service.
 */
function outagesOf(routes) {
  if (outagesByRoutes.has(routes)) return outagesByRoutes.get(routes);
  const outages = [];
  const latest = new Map(); // by cause: its last outage, when a service last joined that, and which have
  const previous = new Map(); // by service and output: the last abnormal route, its outage, and that of each cause
  for (const route of routes.filter(({ outcome }) => outcome !== "normal")) {
    const key = `${route.service} ${route.output}`, at = nanotime(route.at);
    const before = previous.get(key)?.route.until === route.at ? previous.get(key) : null;
    const causes = route.causes ?? [""]; // an older agent names none, so only time groups its routes
    const added = causes.filter((cause) => !before?.byCause.has(cause));
    const overlaps = (earlier) => !earlier.until || nanotime(earlier.until) >= at;
    const admits = (open) => open && at - open.joinedAt <= OUTAGE_GAP_MS && !open.keys.has(key) && open.routes.findLast(overlaps);
    let outage;
    if (added.length || !before) {
      const named = added.length ? added : [""];
      const open = named.map((cause) => latest.get(cause)).find(admits) ?? { routes: [], keys: new Set() };
      if (!open.keys.size) outages.push(open.routes);
      open.joinedAt = at;
      open.keys.add(key);
      for (const cause of named) latest.set(cause, open);
      outage = open.routes;
    } else {
      const remaining = causes.map((cause) => before.byCause.get(cause));
      outage = !remaining.length || remaining.includes(before.outage) ? before.outage : remaining[0];
    }
    outage.push(route);
    previous.set(key, { route, outage, byCause: new Map(causes.map((cause) => [cause, before?.byCause.get(cause) ?? outage])) });
  }
  outagesByRoutes.set(routes, outages);
  return outages;
}
