// The timeline: the outages of one cluster's clients, and the operators' decisions.
"use strict";

const VERDICTS_POLL_MS = 1000;
const MAX_EVENTS = 200;
const DRAIN_EXTENSIONS = ["evacuate", "close-connections"];

const timelineRow = ({ at, key = at, body }) => make("li", { "data-key": key }, make("time", {}, moment(at)), body);

/** Names the gravest of some routes, and says so if a service also had a milder one. */
function gravestLabel(routes) {
  const worst = gravest(routes);
  const wasMilder = routes.some((route) => route.service === worst.service && route.outcome !== worst.outcome);
  return `${wasMilder ? "at worst " : ""}${routeLabel(worst)}`;
}

/** Lists an outage's services under their gravest route, worst first. Each opens its own panel. */
function renderVictims(routesByService, now) {
  const rank = (routes) => GRAVITY.indexOf(gravest(routes).outcome);
  const sorted = [...routesByService.values()].sort((a, b) => rank(b) - rank(a) || a[0].service.localeCompare(b[0].service));
  const victim = (routes) => make("span", { "data-key": routes[0].service },
    make("button", { type: "button", "data-service": routes[0].service }, routes[0].service), ` ${lasted(routes, now)}`);
  const groups = Map.groupBy(sorted, (routes) => `${sentence(gravestLabel(routes))}: ${gravest(routes).message}`);
  return [...groups].flatMap(([text, members]) => [paragraph(text), make("div", { className: "victims" }, ...members.map(victim))]);
}

function outageEvent(routes, now) {
  const [first] = routes, worst = gravest(routes);
  const routesByService = Map.groupBy(routes, (route) => route.service), count = routesByService.size;
  const graveCount = new Set(routes.filter((route) => route.outcome === worst.outcome).map((route) => route.service)).size;
  const subject = count > 1 ? plural(count, "service") : first.service;
  const share = graveCount < count ? `, ${graveCount} of them with` : ":";
  const example = count > 1 ? `${worst.service}: ` : "";
  const id = `outage-${first.at}-${first.service}-${first.output}`, kind = OUTCOME_MARKS[worst.outcome] ?? "";
  const summary = make("summary", { className: kind }, `${subject} for ${lasted(routes, now)}${share} ${gravestLabel(routes)}. ${example}${worst.message}`);
  // An outage can have thousands of services, so only an unfolded one lists them.
  const victims = $(id)?.open ? renderVictims(routesByService, now) : [];
  return { at: nanotime(first.at), key: id, kind, body: make("details", { id }, summary, ...victims) };
}

/** Whether a decision ran until its end, without being replaced before. */
function hasExpired(decision) {
  if (decision.holds || !decision.ends || nanotime(decision.ends) > agentTime()) return false;
  const isSameTopic = (other) => ["kind", "cluster", "service"].every((key) => other[key] === decision[key]);
  const replacesIt = (other) => BigInt(other.order) > BigInt(decision.order) && BigInt(other.at) < BigInt(decision.ends);
  return !known.decisions.some((other) => isSameTopic(other) && replacesIt(other));
}

/** Says what a decision asks for. A drain includes the decisions that extend it. */
function requestOf(decision) {
  if (decision.kind !== "drain") return typeof decision.setting === "number" ? `${decision.kind} ${decision.setting} %` : decision.setting;
  const isPart = (other) => other.epoch === decision.order && other.cluster === decision.cluster && other.service === decision.service;
  const [evacuation, closing] = DRAIN_EXTENSIONS.map((kind) => known.decisions.find((other) => other.kind === kind && isPart(other)));
  const evacuationText = `evacuation ${decision.setting === "drained-last" ? "with `--last` " : ""}requested`;
  return `${evacuation ? evacuationText : decision.setting}${closing ? `, closing connections after ${closing.setting},` : ""}`;
}

/** Returns the events of a decision: its signing, and its end if that has come. */
function decisionEvents(decision) {
  if (DRAIN_EXTENSIONS.includes(decision.kind)) return [];
  const subject = [decision.service, decision.cluster].filter(Boolean).join(" of ") || "all clusters";
  const event = (time, text) => ({ at: nanotime(time), kind: "decided", body: make("span", {}, `${subject}: ${text}`) });
  const until = decision.until ? ` until ${moment(nanotime(decision.until))}` : "";
  const reason = decision.reason ? ` (${decision.reason})` : "";
  const signed = event(decision.at, `${requestOf(decision)} by ${decision.by}${until}${reason}`);
  if (!hasExpired(decision)) return [signed];
  return [signed, event(decision.ends, `the ${decision.kind} decision by ${decision.by} has expired`)];
}

/** Lists this agent's latest verdicts, which also show the faults that moved no client. */
function showVerdicts(cluster) {
  $("verdicts").hidden = !isLeading() || cluster !== localCluster();
  const isShown = $("verdicts").open && !$("verdicts").hidden;
  const answer = isShown ? needOf(cluster, "route-history", { every: VERDICTS_POLL_MS }) : NO_ANSWER;
  const rows = (answer.data?.items ?? []).filter((change) => !change.output).reverse().map((change) =>
    timelineRow({ at: nanotime(change.at), body: make("span", {}, `${listed(change.services, change.count)}: ${change.message}`) }));
  const remark = answer.data?.truncated ? "For earlier ones, run `replicator history NAMESPACE/SERVICE`." : answer.data && !rows.length && "None.";
  const footer = answer.error || remark;
  patch($("verdict-list"), [...rows, footer && make("li", { className: "quiet" }, make("span", {}, footer))]);
  return answer;
}

const timelineCluster = () => (isLeading() && isCluster(view.clients) ? view.clients : localCluster());

function openPastService(event) {
  const service = event.target.closest("[data-service]")?.dataset.service;
  if (service) visit({ service, explain: timelineCluster(), cluster: "" });
}

function showTimeline() {
  const cluster = timelineCluster(), record = needPastRoutes(cluster);
  const outages = record.data ? outagesOf(record.data.items) : [];
  const all = [...known.decisions.flatMap(decisionEvents), ...outages.slice(-MAX_EVENTS).map((routes) => outageEvent(routes, record.data.now))];
  const events = all.sort((a, b) => a.at - b.at).reverse().slice(0, MAX_EVENTS);
  patch($("events"), events.map(timelineRow));
  $("clients-in").hidden = !isLeading();
  offer($("clients"), (known.status?.clusters ?? []).map((row) => [row.cluster, row.cluster]), cluster);
  const isCut = Math.max(all.length, outages.length) > MAX_EVENTS;
  const more = `\`replicator history\` lists ${isCut ? "earlier entries, and " : ""}the clients of all clusters.`;
  put($("extent"), isStandby() ? "Only the leader has a timeline." : `${recordExtent(cluster, record)} ${record.data ? more : ""}`.trim());
  showPace(events);
  showAge($("happened"), [record, known.history, showVerdicts(cluster)]);
}
