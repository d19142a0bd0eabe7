// What all views know about the clusterset, derived from the latest answers before each rendering.
"use strict";

const STATUS_POLL_MS = 200;
const REMOTE_POLL_MS = 150; // for each peer, so that many peers do not mean more requests
const REMOTE_TIMEOUT_MS = 2000;
const CAUSES_POLL_MS = 1000; // for the diagnosis, which asks every peer
const DECISIONS_POLL_MS = 1000;
const CLIENT_IMPACT = ["services_affected", "traffic_to_silent_cluster"];
const NO_ANSWER = { path: "", data: null, error: "", at: 0 }; // to a query that cannot be sent yet

const known = {
  agent: NO_ANSWER, // to this agent's status query
  status: null, // the last status that it gave
  others: [], // the current statuses of remote agents
  causes: NO_ANSWER,
  history: NO_ANSWER,
  decisions: [],
};

const isStandby = () => known.status?.agent.role === "standby";
const isLeading = () => Boolean(known.status) && !isStandby();
const localCluster = () => known.status?.agent.cluster ?? "";
const isOutdated = () => Boolean(known.status) && !currentData(known.agent);

/** Like `need`, for a query that only a leader answers, in this cluster or another one. */
function needOf(cluster, path, options) {
  if (!isLeading()) return NO_ANSWER;
  return need(cluster === localCluster() ? path : `at/${encodeURIComponent(cluster)}/${path}`, options);
}

function updateKnown() {
  const processOf = (status) => status && ["cluster", "instance", "role", "started_at"].map((key) => status.agent[key]).join();
  const faultsOf = (status) => status?.findings.map((finding) => [finding.code, finding.about]).join();
  const before = known.status;
  known.agent = need("status", { every: STATUS_POLL_MS, rest: 3 });
  showArrivals();
  known.status = known.agent.data ?? before;
  if (!known.status) return;
  if (processOf(known.status) !== processOf(before)) { // another leader knows other things
    answers.clear();
    answers.set(known.agent.path, known.agent);
  }
  known.causes = need("causes", { every: CAUSES_POLL_MS, rest: 3, load: loadCauses, isSlow: true });
  if (faultsOf(known.status) !== faultsOf(before)) hurry(known.causes);
  known.others = remoteStatuses();
  known.history = needOf(localCluster(), "history", { every: DECISIONS_POLL_MS });
  known.decisions = known.history.data?.items ?? [];
}

/** Fetches the diagnosis, and notes which findings are old enough to be part of it. */
async function loadCauses(path) {
  const covered = new Set(findings().map(identity));
  return { ...await request(path), covered };
}

function remoteStatuses() {
  const isGone = (peer) => known.status.findings.some((finding) => finding.key === `gone ${peer.cluster}`);
  const peers = known.status.peers.filter((peer) => peer.state === "connected" && !isGone(peer));
  const options = { every: REMOTE_POLL_MS * Math.max(4, peers.length), rest: 0, load: (path) => request(path, REMOTE_TIMEOUT_MS) };
  return peers.map((peer) => currentData(needOf(peer.cluster, "status", options))).filter(Boolean);
}

/** Returns this agent's status, then those of remote agents. */
const statuses = () => (known.status ? [known.status, ...known.others] : []);

/** Returns the findings of all agents, the most severe first. */
function findings() {
  const withAgent = (status) => (status.findings ?? []).map((finding) => ({ ...finding, by: status.agent.cluster }));
  return statuses().flatMap(withAgent).sort((a, b) => b.exit_status - a.exit_status);
}

/** Returns the rows of all clusters, including those that are known only from EndpointSlices. */
function clusterRows() {
  const { clusters, routing } = known.status;
  const onlyInSlices = (routing?.paths ?? [])
    .filter((path) => !clusters.some((row) => row.cluster === path.cluster))
    .map((path) => ({ cluster: path.cluster, state: "unknown", services: "–" }));
  return [...clusters, ...onlyInSlices];
}

const isCluster = (name) => clusterRows().some((row) => row.cluster === name);
const identity = (finding) => [finding.by, finding.key, finding.exit_status].join();
const isImpact = (finding) => CLIENT_IMPACT.includes(finding.code);
const pathOf = (cluster) => known.status.routing?.paths.find((path) => path.cluster === cluster);
const faultOf = (status, cluster) => status.findings.find((finding) => finding.about === cluster && !isImpact(finding));

/** Returns the drains and weights in force for a cluster, those of the whole cluster first. */
function restrictionsOf(cluster) {
  const restricts = (decision) => decision.in_force && decision.cluster === cluster && ["drain", "weight"].includes(decision.kind);
  return known.decisions.filter(restricts).sort((a, b) => Boolean(a.service) - Boolean(b.service));
}

const drainOf = (cluster) => restrictionsOf(cluster).find((decision) => decision.kind === "drain" && !decision.service);
