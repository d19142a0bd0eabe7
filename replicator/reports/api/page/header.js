// The header and the tab's title: the agent's diagnosis, the most harmful cause first.
"use strict";

const TRACED = ["services_affected", "clients_without_endpoints", "service_warning"];
const TITLE_MARKS = { good: "✓ ", warning: "! ", bad: "✗ ", partial: "", waiting: "" };

const isExclusion = (finding) => finding.code === "cluster_excluded";
const leavesClients = (notice) => isExclusion(notice) && Boolean(notice.services);
const isUrgent = (cause) => Boolean(cause.exit_status || cause.services.failing);

/** Merges the notices of all agents, as `doctor` does. */
function notices() {
  const byKey = new Map();
  for (const status of statuses()) {
    for (const notice of status.notices ?? []) {
      const by = status.agent.cluster, first = byKey.get(notice.key);
      const knowsMore = first && leavesClients(notice) && (!leavesClients(first) || notice.about === by);
      if (!first || knowsMore) byKey.set(notice.key, { ...notice, by });
    }
  }
  return [...byKey.values()].map(withDoubt);
}

/** Returns a notice or a finding as a headline with the sentences that follow it. */
function describeNotice(notice) {
  const startsWithName = isImpact(notice) || isExclusion(notice) || notice.code === "cluster_weighted";
  const local = startsWithName ? notice.message : sentence(notice.message);
  const headline = notice.by === localCluster() || leavesClients(notice) ? local : `In ${notice.by}: ${notice.message}`;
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
  const since = cause.since ? `Since ${moment(nanotime(cause.since))}` : "";
  return {
    key: [cause.scope, cause.clusters, cause.parts, cause.scope === "agent" ? cause.code : "", namesServices ? cause.message : ""].join(),
    headline: `${subject}: ${cause.message}`,
    rest: [since, sentence(cause.impact), ...cause.details.map(detail), sentence(cause.cure)],
  };
}

/** Returns the headline and subtitle when there are no findings. */
function healthyVerdict({ agent, clusters, converged }, { unchecked }) {
  if (isStandby()) {
    const advice = "open its page for details. Its pod has the label `replicator.dev/role=leader`";
    const cure = agent.lease_holder ? `Instance ${agent.lease_holder} is the leader; ${advice}.` : "No leader is elected yet.";
    return { state: "waiting", headline: "This agent is on standby.", cure }; // it knows nothing of the clusters
  }
  if (unchecked.length) return { state: "partial", headline: "The clusters that answered report no fault." };
  const headline = converged && clusters.length > 1 ? `All ${clusters.length} clusters are in sync.` : "No faults found so far.";
  return { state: "good", headline };
}

/** Returns the header's state and texts. Its key changes only if the problems do. */
function verdict() {
  if (silence()) {
    const cure = `${sentence(known.agent.error || "no answer has come")}. Check that it is running, and restart a port-forward that has ended.`;
    return { state: "bad", headline: silence(), cure, key: "silent" };
  }
  if (!currentData(known.agent)) return { state: "waiting", headline: "Loading …" };
  const diagnosis = currentData(known.causes);
  const causes = diagnosis?.items ?? [];
  const urgent = causes.filter(isUrgent).map(describeCause);
  const warnings = causes.filter((cause) => !isUrgent(cause)).map(describeCause);
  const noted = notices();
  const moving = [...noted.filter(isImpact), ...noted.filter(isExclusion)];
  // The causes lag while a peer does not answer. Until then, a newer fault stands in for them.
  const isNewFault = (finding) => finding.exit_status && !diagnosis?.covered.has(identity(finding));
  const faults = urgent.length ? urgent : findings().filter(isNewFault).slice(0, 1).map(describeNotice);
  const ranked = [...faults, ...moving.map(describeNotice), ...warnings];
  const rest = [...ranked.slice(1), ...noted.filter((notice) => !moving.includes(notice)).map(describeNotice)];
  const more = rest.map((problem) => sentences([problem.headline, ...problem.rest]));
  if (ranked.length) {
    const state = faults.length ? "bad" : "warning";
    // A headline's counts and ages change all the time, but new words are a new problem.
    const key = [state, ranked[0].headline.replace(/[\d.]+( (ms|s|m|h|d)\b)?\s*/g, ""), ...ranked.map((problem) => problem.key)].join();
    return { state, headline: `${ranked[0].headline}.`, cure: sentences(ranked[0].rest), more, key };
  }
  if (diagnosis) return { ...healthyVerdict(known.status, diagnosis), more };
  return { state: "waiting", headline: known.causes.error ? `There is no diagnosis: ${known.causes.error}.` : "Loading …" };
}

function showHeader() {
  const { state, headline, cure = "", more = [], key = headline } = verdict();
  $("verdict").className = state;
  put($("sentence"), headline);
  put($("cure"), cure);
  const unchecked = isLeading() && !isOutdated() ? currentData(known.causes)?.unchecked ?? [] : [];
  const missing = listed(unchecked.map((gap) => gap.cluster));
  put($("partial"), missing && `No answer from ${missing}, so this diagnosis may miss a fault or its extent.`);
  patch($("others"), more.map((text) => make("li", {}, text)));
  put($("more").firstChild, plural(more.length, "more finding"));
  $("more").hidden = !more.length;
  if ($("said").dataset.key !== key) {
    $("said").dataset.key = key;
    put($("said"), `${headline} ${cure}`); // screen readers announce changes only
  }
  const title = `${document.hidden ? "" : TITLE_MARKS[state]}${known.status ? `${localCluster()} – ` : ""}Replicator`;
  if (document.title !== title) document.title = title;
  if (!known.status) return;
  const outcomes = Object.entries(isOutdated() ? {} : known.status.routing?.outcomes ?? {});
  const routes = outcomes.filter(([, count]) => count).map(([outcome, count]) => `${count} ${spaced(outcome)}`).join(", ");
  const dated = `${isOutdated() ? "last " : ""}updated ${moment(agentTime(known.agent.at))}`;
  put($("whose"), [`Cluster ${localCluster()}`, `clusterset ${known.status.agent.clusterset}`, routes && `routes: ${routes}`, dated].filter(Boolean).join(" · "));
}
