// A cluster's panel: what is reported about it, its decisions, and the prediction of its outage.
"use strict";

/** Returns the findings about a cluster, and the routes that have changed because of it. */
function reportsAbout(name) {
  const isAbout = ({ about, by, code }) => code !== "services_affected" && (about || by) === name;
  const faults = findings().filter(isAbout).map(({ key, by, message, cure }) => ({ key, text: `In ${by}: ${message}${cure ? `; ${cure}` : ""}.` }));
  // The findings have only the routes that a fault has changed, and blame one cluster for each.
  const routes = statuses().flatMap((status) => routesChangedBy(name, status));
  return [...faults, ...routes];
}

function routesChangedBy(name, { agent, routing }) {
  return (routing?.affected ?? []).filter((group) => Object.hasOwn(group.causes, name)).map(({ services, causes, dated_message: message }) => {
    const names = listed(services.names, services.count);
    return { key: `${names} ${causes[name]}`, text: `In ${agent.cluster}: ${names}: ${message}` };
  });
}

/** Renders reports. Those that many agents share are folded. */
function renderReports(reports) {
  return [...Map.groupBy(reports, (report) => report.key)].map(([key, group]) => {
    const lines = group.map((report) => paragraph(report.text));
    return make("div", { "data-key": key }, ...(lines.length > MAX_NAMES ? folded(lines, 1, "similar report") : lines));
  });
}

/** Renders what the header, the table and the map say about a cluster, with the reports behind it. */
function clusterState(name) {
  const state = stateOf(clusterRows().find((row) => row.cluster === name));
  const route = shownRoute(needExplanation(localCluster())), traffic = trafficOf(route, name);
  const part = route?.clusters.find((candidate) => candidate.cluster === name);
  const lacksPods = Boolean(part) && !part.ready;
  const reports = reportsAbout(name), path = pathOf(name);
  const reporters = listed(statuses().map((status) => status.agent.cluster));
  const isUnheard = !statuses().some((status) => status.agent.cluster === name);
  const evacuations = notices().filter((notice) => notice.about === name && (leavesClients(notice) || notice.isUnconfirmed));
  return make("div", { id: "reports" },
    paragraph(`State: ${state.text}.`, state.bad ? "bad" : ""),
    route && paragraph(`Traffic for ${view.service}: ${trafficText(traffic)}.`, lacksPods ? "bad" : ""),
    path && paragraph(`Data path: ${pathState(path)}${path.detail ? ` (${path.detail})` : ""}.`),
    ...evacuations.map((notice) => paragraph(`${notice.message}.`)),
    ...renderReports(reports),
    !reports.length && !lacksPods && paragraph(`No fault in this cluster is reported by ${reporters}.`),
    isUnheard && paragraph("Its own agent has not answered, so faults that only it can see are missing.", "quiet"));
}

function clusterPanel(name) {
  const prediction = whatIf(name);
  const body = [
    clusterState(name),
    ...decisionsAbout(name),
    make("h3", {}, `What if ${name} goes down?`),
    ...prediction.body,
    ...drainAdvice(name),
    paragraph("This page is read-only, because decisions are signed with an operator's key. Set `REPLICATOR_OPERATOR` to its directory.", "quiet"),
  ];
  return { body, shown: [known.history, needExplanation(localCluster()), ...prediction.shown] };
}
