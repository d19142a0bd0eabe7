// The status page. It only renders the agent's diagnosis; API text becomes text nodes, never markup.
"use strict";

const LOCAL_POLL_MS = 200; // poll interval for this agent
const REMOTE_POLL_MS = 300; // poll interval for remote agents, two at a time
const CAUSES_POLL_MS = 1000; // for the diagnosis, which asks every peer
const MAX_AGE_MS = 20000; // a remote status expires after this long
const MAX_PAUSE_MS = 10000; // between polls, so that one slow response does not freeze the page
const MIN_ROW = 32; // least height of a service row in pixels
const OVERSCAN = 20; // services fetched before and after the visible ones
const STEP_MS = 5000, STEPS = 60; // buckets of the change histogram
const TRACED = ["services_affected", "clients_without_endpoints", "service_warning"];
const CLIENT_IMPACT = ["services_affected", "traffic_to_silent_cluster"];
const OPENED = Date.now();
const EVENTS = 200;
const MAX_NAMES = 5; // in a sentence; the rest are counted

const $ = (id) => document.getElementById(id);
const pause = (ms) => new Promise((go) => setTimeout(go, ms));
const visible = () => new Promise((go) => {
  if (!document.hidden) return go();
  document.addEventListener("visibilitychange", () => go(), { once: true });
});

const known = {
  status: null, // of this agent
  failed: null, // when it stopped responding
  others: new Map(), // cluster -> { status, at }
  causes: null, // of all clusters' findings, the most harmful first
  unchecked: [], // the clusters whose findings are missing from the causes
  diagnosed: new Set(), // the findings that were known when the causes were requested
  diagnosing: false, // a request for them is under way
  decisions: [],
  search: "", // the filter that produced rows
  total: 0,
  rows: new Map(), // index -> service, for the pages fetched so far
  rowHeight: MIN_ROW, // that of the tallest service row so far
  chosen: 0,
  problems: null, // key -> cause, as of the last poll
  events: [],
  pace: new Map(), // step -> changes
};

// ---- helpers ------------------------------------------------------------------------------------

function make(name, properties = {}, ...children) {
  const element = document.createElement(name);
  for (const [key, value] of Object.entries(properties)) {
    if (key in element) element[key] = value;
    else element.setAttribute(key, value);
  }
  element.append(...children);
  return element;
}

function draw(parent, name, attributes, text) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  if (text !== undefined) element.textContent = text;
  parent.append(element);
  return element;
}

function put(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

async function request(path, timeout = 5000) {
  const response = await fetch(`/v1/${path}`, { signal: AbortSignal.timeout(timeout) });
  const data = await response.json();
  if (!response.ok) throw new Error(`${data.error.message}; ${data.error.cure}`);
  return data;
}

function age(seconds) {
  if (seconds === null || seconds === undefined) return "–";
  if (seconds < 10) return `${seconds.toFixed(1)} s`;
  if (seconds < 120) return `${Math.round(seconds)} s`;
  return seconds < 7200 ? `${Math.round(seconds / 60)} min` : `${Math.round(seconds / 3600)} h`;
}

const trip = (ms) => (ms === null || ms === undefined ? "–" : `${ms < 10 ? ms.toFixed(1) : Math.round(ms)} ms`);
const clock = (at) => new Date(at).toLocaleTimeString([], { hour12: false });
const sentence = (text) => text.charAt(0).toUpperCase() + text.slice(1);
const plural = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;
const listed = (names) => names.slice(0, MAX_NAMES).join(", ") + (names.length > MAX_NAMES ? ` and ${names.length - MAX_NAMES} more` : "");
const nanotime = (text) => Number(BigInt(text) / 1000000n);

// ---- findings -----------------------------------------------------------------------------------

/** Returns this agent's status, then the recent statuses of remote agents. */
function statuses() {
  const now = Date.now();
  const maxAge = Math.max(MAX_AGE_MS, 2 * REMOTE_POLL_MS * known.others.size); // a round of polls must fit
  const recent = [...known.others.values()].filter((other) => now - other.at < maxAge);
  return [known.status, ...recent.map((other) => other.status)];
}

const isImpact = (finding) => CLIENT_IMPACT.includes(finding.code);
const isExclusion = (finding) => finding.code === "cluster_excluded";
const pathOf = (cluster) => known.status.routing?.paths.find((path) => path.cluster === cluster);
const faultOf = (status, cluster) => status.findings.find((finding) => finding.about === cluster && !isImpact(finding));

/** Merges the notices of all agents. */
function notices() {
  const byKey = new Map();
  for (const status of statuses()) {
    for (const notice of status.notices ?? []) {
      if (!byKey.has(notice.key)) byKey.set(notice.key, { ...notice, by: status.agent.cluster });
    }
  }
  return [...byKey.values()];
}

/** Returns the findings of all agents, the most severe first. */
function findings() {
  const withAgent = (status) => (status.findings ?? []).map((finding) => ({ ...finding, by: status.agent.cluster }));
  return known.status ? statuses().flatMap(withAgent).sort((a, b) => b.exit_status - a.exit_status) : [];
}

const identity = (finding) => [finding.by, finding.key, finding.exit_status].join();

/** Returns a notice or a finding as a headline with the sentences that follow it. */
function describeNotice(notice) {
  const startsWithName = isImpact(notice) || isExclusion(notice) || notice.code === "cluster_weighted";
  const local = startsWithName ? notice.message : sentence(notice.message);
  const headline = notice.by === known.status.agent.cluster ? local : `In ${notice.by}: ${notice.message}`;
  return { key: notice.key, headline, rest: [sentence(notice.cure)] };
}

/** Capitalizes a cause's detail, unless it starts with the name of a cluster or a service. */
function detail(text) {
  const [first] = text.split(/[\s:,']/, 1);
  const isName = first.includes("/") || known.status.clusters.some((row) => row.cluster === first);
  return isName ? text : sentence(text);
}

/** Returns a cause as a headline with the sentences that follow it. */
function describeCause(cause) {
  const ownProblem = cause.scope === "agent" || (cause.scope === "node" && cause.code !== "node_unreachable");
  const namesServices = TRACED.includes(cause.code) && cause.scope === "service";
  const subject = ownProblem ? `In ${cause.subject}` : namesServices ? cause.subject : sentence(cause.subject);
  const began = cause.since ? nanotime(cause.since) : null;
  const since = began ? `Since ${new Date(began).toLocaleString([], { hour12: false })}` : "";
  return {
    key: [cause.scope, cause.clusters, cause.scope === "agent" ? cause.code : "", namesServices ? cause.message : ""].join(),
    began,
    headline: `${subject}: ${cause.message}`,
    rest: [since, sentence(cause.impact), ...cause.details.map(detail), sentence(cause.cure)],
  };
}

const sentences = (texts) => texts.filter(Boolean).map((text) => `${text}.`).join(" ");

const isStandby = () => known.status?.agent.role === "standby";

/** Returns the headline and subtitle when there are no findings. */
function healthyHeadline({ agent, clusters, converged }) {
  if (isStandby()) return ["This agent is on standby.", `Instance ${agent.lease_holder} is the leader; open its page for details.`];
  return [converged && clusters.length > 1 ? `All ${clusters.length} clusters are in sync.` : "No faults found so far.", ""];
}

function showVerdict() {
  const status = known.status;
  const causes = (status && known.causes) ?? [];
  const noted = status ? notices() : [];
  const isUrgent = (cause) => Boolean(cause.exit_status || cause.services.failing);
  const [urgent, warnings] = [true, false].map((wanted) => causes.filter((cause) => isUrgent(cause) === wanted).map(describeCause));
  const moving = [...noted.filter(isImpact), ...noted.filter(isExclusion)];
  // The causes lag while a peer does not answer. Until then, a newer fault stands in for them.
  const isNewFault = (finding) => finding.exit_status && !known.diagnosed.has(identity(finding));
  const undiagnosed = urgent.length || !known.causes ? [] : findings().filter(isNewFault).slice(0, 1);
  const ranked = [...urgent, ...[...undiagnosed, ...moving].map(describeNotice), ...warnings];
  let [headline, cure, state] = ["Loading …", "", "waiting"];
  if (known.failed) {
    const since = age((Date.now() - known.failed) / 1000);
    [headline, state] = [`This agent has not responded for ${since}.`, "bad"];
    cure = "Check that it is running and read its log. The data below is outdated.";
  } else if (ranked.length) {
    [headline, cure] = [`${ranked[0].headline}.`, sentences(ranked[0].rest)];
    state = undiagnosed.length || causes.some((cause) => cause.exit_status) ? "bad" : "warning";
  } else if (status && known.causes) {
    [headline, cure, state] = [...healthyHeadline(status), "good"];
  }
  put($("sentence"), headline);
  put($("cure"), cure);
  const missing = known.failed || isStandby() ? "" : listed(known.unchecked);
  put($("partial"), missing && `No answer from ${missing}, so this diagnosis may miss a fault or its extent.`);
  $("verdict").className = state;
  document.querySelector("main").classList.toggle("old", Boolean(known.failed));
  const rest = [...ranked.slice(1), ...noted.filter((notice) => !moving.includes(notice)).map(describeNotice)];
  const more = known.failed ? [] : rest.map((problem) => sentences([problem.headline, ...problem.rest]));
  list($("others"), more);
  put($("more").firstChild, plural(more.length, "more finding"));
  $("more").hidden = !more.length;
  const key = known.failed ? "failed" : ranked.map((problem) => problem.key).join();
  if ($("said").dataset.key !== key) {
    $("said").dataset.key = key;
    put($("said"), `${headline} ${cure}`); // screen readers announce changes only
  }
  if (!status) return;
  const { cluster, clusterset } = status.agent;
  const routes = Object.entries(status.routing?.outcomes ?? {}).filter(([, count]) => count)
    .map(([outcome, count]) => `${count} ${outcome.replace("_", " ")}`).join(", ");
  put($("whose"), `Cluster ${cluster} · clusterset ${clusterset}${routes && ` · routes: ${routes}`}`);
  document.title = `${state === "good" ? "✓" : state === "warning" ? "!" : "✗"} ${cluster} – Replicator`;
  if (!known.failed && known.causes) recordChanges([...urgent, ...warnings]);
}

function list(parent, texts) {
  while (parent.children.length > texts.length) parent.lastChild.remove();
  while (parent.children.length < texts.length) parent.append(make("li"));
  texts.forEach((text, number) => put(parent.children[number], text));
}

// ---- services -----------------------------------------------------------------------------------

/** Fetches only the services in and around the visible part of the list. */
async function pollServices() {
  if (isStandby()) return;
  const search = $("search").value;
  const first = Math.max(0, Math.floor($("services").scrollTop / known.rowHeight) - OVERSCAN);
  const most = Math.ceil($("services").clientHeight / known.rowHeight) + 2 * OVERSCAN;
  const data = await request(`services?${new URLSearchParams({ search, first, most })}`);
  if (search !== $("search").value) return;
  if (search !== known.search) known.rows.clear();
  Object.assign(known, { search, total: data.total });
  data.items.forEach((row, number) => known.rows.set(first + number, row));
  put($("found"), `${plural(data.total, "service")}${search ? " found" : ""}`);
  $("rows").style.height = `${data.total * known.rowHeight}px`;
  choose(known.chosen, false);
}

/** Returns why a cluster's published readiness cannot be trusted, or an empty string. */
function doubtAbout(cluster) {
  if (!known.status) return "";
  if (pathOf(cluster)?.state === "unreachable") return "unreachable";
  const row = known.status.clusters.find((candidate) => candidate.cluster === cluster);
  const reported = known.status.findings.some((finding) => finding.about === cluster && finding.code === "traffic_to_silent_cluster");
  return reported || (row?.state !== "fresh" && faultOf(known.status, cluster)) ? "silent" : "";
}

/** Summarizes a service's ready endpoints, counting those of lost clusters separately. */
function readiness({ namespace, service, clusters }) {
  const total = (rows, key) => rows.reduce((sum, row) => sum + row[key], 0);
  const place = (rows) => (rows.length === 1 ? rows[0].cluster : `${rows.length} clusters`);
  const lost = clusters.filter((row) => row.ready && doubtAbout(row.cluster));
  const ready = total(clusters, "ready") - total(lost, "ready");
  if (lost.length) return { bad: true, text: `${ready} ready; ${place(lost)} ${doubtAbout(lost[0].cluster)}` };
  const drains = known.decisions.filter((decision) => decision.in_force && decision.kind === "drain" && (!decision.service || decision.service === `${namespace}/${service}`));
  const drained = clusters.filter((row) => row.ready && drains.some((decision) => decision.cluster === row.cluster));
  if (drained.length) return { bad: false, text: `${ready} ready, ${total(drained, "ready")} of them drained` };
  return { bad: !ready, text: ready ? `${ready} of ${total(clusters, "endpoints")} ready in ${place(clusters)}` : "none ready" };
}

/** Renders the visible rows, reusing their elements. */
function showServices() {
  const box = $("services"), rows = $("rows");
  const first = Math.floor(box.scrollTop / known.rowHeight);
  const count = Math.min(known.total - first, Math.ceil(box.clientHeight / known.rowHeight) + 1);
  while (rows.children.length > Math.max(0, count)) rows.lastChild.remove();
  while (rows.children.length < count) rows.append(make("div", { role: "option" }, make("span"), make("span")));
  [...rows.children].forEach((row, number) => {
    const at = first + number, service = known.rows.get(at);
    const state = service ? readiness(service) : { text: "" };
    row.id = `service-${at}`;
    row.style.top = `${at * known.rowHeight}px`;
    row.className = state.bad ? "bad" : "";
    row.setAttribute("aria-posinset", at + 1);
    row.setAttribute("aria-setsize", known.total);
    row.setAttribute("aria-selected", at === known.chosen);
    put(row.children[0], service ? `${service.namespace}/${service.service}` : "…");
    put(row.children[1], state.text);
  });
  box.setAttribute("aria-activedescendant", known.total ? `service-${known.chosen}` : "");
  followSelection();
  const tallest = Math.max(...[...rows.children].map((row) => row.offsetHeight));
  if (tallest > known.rowHeight + 1) setRowHeight(tallest); // a name has wrapped
}

/** Gives all service rows one height, and keeps the same service at the top. */
function setRowHeight(height) {
  const first = $("services").scrollTop / known.rowHeight;
  known.rowHeight = height;
  $("rows").style.setProperty("--row", `${height}px`);
  $("rows").style.height = `${known.total * height}px`;
  $("services").scrollTop = first * height;
  showServices();
}

function choose(number, show = true) {
  const box = $("services");
  known.chosen = Math.max(0, Math.min(number, known.total - 1));
  if (!show) return showServices();
  const top = known.chosen * known.rowHeight;
  if (top < box.scrollTop) box.scrollTop = top;
  else if (top + known.rowHeight > box.scrollTop + box.clientHeight) box.scrollTop = top + known.rowHeight - box.clientHeight;
  showServices();
}

function pressed(event) {
  const page = Math.floor($("services").clientHeight / known.rowHeight);
  const moves = { ArrowDown: 1, ArrowUp: -1, PageDown: page, PageUp: -page };
  if (event.key in moves) choose(known.chosen + moves[event.key]);
  else if (event.key === "Enter") explainChosen();
  else if (event.currentTarget === $("services") && event.key === "Home") choose(0);
  else if (event.currentTarget === $("services") && event.key === "End") choose(known.total);
  else return;
  event.preventDefault();
}

function explainChosen() {
  const service = known.rows.get(known.chosen);
  if (service) explain(service, known.status.agent.cluster);
}

// ---- timeline -----------------------------------------------------------------------------------

function addEvent(at, text, kind) {
  known.events.push({ at, text, kind });
  known.events.sort((a, b) => b.at - a.at).splice(EVENTS);
}

/** Records the causes that appeared or were resolved since the last poll. */
function recordChanges(problems) {
  const now = new Map(problems.map((problem) => [problem.key, problem]));
  if (known.problems === null) {
    for (const peer of known.status.peers.filter((candidate) => candidate.connected_seconds !== null)) {
      addEvent(Date.now() - peer.connected_seconds * 1000, `${peer.cluster}: connected`, "");
    }
  }
  for (const [key, problem] of now) {
    if (known.problems?.has(key)) continue;
    const earlier = problem.began === null && known.problems === null ? " (began before this page was opened)" : "";
    addEvent(problem.began ?? Date.now(), `${problem.headline}${earlier}.`, "bad");
  }
  for (const [key, problem] of known.problems ?? []) {
    if (!now.has(key)) addEvent(Date.now(), `No longer reported: ${problem.headline}.`, "");
  }
  known.problems = now;
}

function decided(decision) {
  const subject = [decision.service, decision.cluster].filter(Boolean).join(" of ") || "all clusters";
  const what = typeof decision.setting === "number" ? `${decision.kind} ${decision.setting} %`
    : decision.kind === "close-connections" ? `close connections after ${decision.setting}` : decision.setting;
  return { at: nanotime(decision.at), text: `${subject}: ${what} by ${decision.by}${decision.reason ? ` (${decision.reason})` : ""}`, kind: "decided" };
}

function showEvents() {
  const events = [...known.events, ...known.decisions.map(decided)].sort((a, b) => b.at - a.at).slice(0, EVENTS);
  const key = events.map((event) => event.at).join();
  const now = Math.floor(Date.now() / STEP_MS);
  const strip = $("pace");
  const most = Math.max(10, ...known.pace.values());
  strip.replaceChildren();
  for (const [step, count] of known.pace) {
    if (step <= now - STEPS) known.pace.delete(step);
    const height = (40 * count) / most;
    draw(strip, "rect", { x: 600 - (now - step + 1) * 10, y: 48 - height, width: 8, height });
  }
  for (const event of events.filter((event) => event.kind && event.at > Date.now() - STEP_MS * STEPS)) {
    draw(strip, "rect", { x: 600 - (Date.now() - event.at) / 500, y: 0, width: 2, height: 48, class: event.kind });
  }
  const changes = [...known.pace.values()].reduce((sum, count) => sum + count, 0);
  const since = Date.now() - OPENED < STEP_MS * STEPS ? "since this page was opened" : "in the last five minutes";
  put($("latest"), `${plural(changes, "endpoint")} changed ${since}${known.last ? `; last: ${known.last}` : ""}`);
  if ($("events").dataset.key === key) return;
  $("events").dataset.key = key;
  $("events").replaceChildren(...events.map((event) =>
    make("li", {}, make("time", {}, clock(event.at)), make("span", { className: event.kind }, event.text))));
}

function changed(event) {
  const { op, item, origin } = JSON.parse(event.data);
  const step = Math.floor(Date.now() / STEP_MS);
  known.pace.set(step, (known.pace.get(step) ?? 0) + 1);
  known.last = `${item.namespace}/${item.service} ${item.address} ${op === "add" ? "published" : "removed"} by ${origin}`;
}

// ---- polling ------------------------------------------------------------------------------------

/** Polls while the page is visible, pausing `rest` times as long as a poll took. */
async function repeat(ms, poll, rest = 9) {
  for (;;) {
    await visible();
    const began = performance.now();
    await poll().catch(() => {});
    await pause(Math.max(ms, Math.min(MAX_PAUSE_MS, rest * (performance.now() - began))));
  }
}

async function pollCauses() {
  if (known.diagnosing) return;
  known.diagnosing = true;
  const covered = new Set(findings().map(identity));
  const data = await request("causes").catch(() => null);
  known.diagnosed = covered;
  known.causes = data?.items ?? null;
  known.unchecked = (data?.unchecked ?? []).map((gap) => gap.cluster);
  known.diagnosing = false;
}

async function pollLocal() {
  const keys = () => known.status?.findings.map((finding) => [finding.code, finding.about]).join();
  try {
    const before = keys();
    known.status = await request("status");
    known.failed = null;
    if (keys() !== before) pollCauses();
  } catch {
    known.failed ??= Date.now();
  }
  showVerdict();
  if (known.status && !known.failed) showClusters();
}

async function pollRemote() {
  const good = (known.status?.peers ?? [])
    .filter((peer) => peer.state === "connected" && !known.status.findings.some((finding) => finding.key === `gone ${peer.cluster}`))
    .map((peer) => peer.cluster);
  const last = (name) => known.others.get(name)?.asked ?? 0;
  const next = good.sort((a, b) => last(a) - last(b))[0];
  if (!next) return;
  known.others.set(next, { ...(known.others.get(next) ?? { at: 0 }), asked: Date.now() });
  const status = await request(`at/${next}/status`, 2000);
  known.others.set(next, { status, at: Date.now(), asked: Date.now() });
}

async function pollDecisions() {
  if (!isStandby()) known.decisions = (await request("history")).items;
}

function watch() {
  let changes = null;
  const follow = () => {
    changes?.close(); // browsers limit connections per host, so a hidden page releases its stream
    changes = document.hidden ? null : new EventSource("/v1/watch");
    changes?.addEventListener("message", changed);
    changes?.addEventListener("error", ({ target }) => {
      if (target.readyState === EventSource.CLOSED && target === changes) setTimeout(follow, 5000);
    });
  };
  document.addEventListener("visibilitychange", follow);
  follow();
}

$("search").addEventListener("input", () => {
  known.chosen = $("services").scrollTop = 0;
  pollServices().catch(() => {});
});
$("search").addEventListener("keydown", pressed);
$("services").addEventListener("keydown", pressed);
$("services").addEventListener("scroll", () => {
  showServices();
  clearTimeout(known.scrolled);
  known.scrolled = setTimeout(() => pollServices().catch(() => {}), 50);
});
$("rows").addEventListener("click", (event) => {
  const row = event.target.closest("[role=option]");
  choose(Number(row.id.slice("service-".length)));
});
$("rows").addEventListener("dblclick", explainChosen);
$("explain").addEventListener("click", explainChosen);
$("output").addEventListener("change", showTraffic);
addEventListener("resize", () => setRowHeight(MIN_ROW));
watch();
repeat(LOCAL_POLL_MS, pollLocal, 3);
repeat(REMOTE_POLL_MS, pollRemote, 0);
repeat(REMOTE_POLL_MS, pollRemote, 0);
repeat(CAUSES_POLL_MS, pollCauses, 3);
repeat(2000, pollServices);
repeat(1000, pollTraffic);
repeat(3000, pollDecisions);
repeat(1000, async () => showEvents());
