// The side panel, which shows the cluster or the service that the address names.
"use strict";

const closePanel = () => visit({ cluster: "", explain: "" });

/** Returns the panel's body, the answers that it shows and, for a service, its explanation. */
function panelContent() {
  if (isStandby()) return { body: [paragraph("This agent is on standby; open the leader's page.")] };
  if (!known.status) return { body: [paragraph("Loading …", "quiet")] };
  // The address may come from anyone, and a cluster's name ends up in queries and in a command.
  const cluster = view.cluster || view.explain;
  if (!isCluster(cluster)) return { body: [paragraph(`This agent knows no cluster ${cluster}.`, "bad")] };
  return view.cluster ? clusterPanel(cluster) : servicePanel(cluster);
}

function showPanel() {
  const panel = $("detail");
  if (!view.cluster && !(view.explain && view.service)) {
    panel.close();
    return;
  }
  const { body, shown = [], explanation = null } = panelContent();
  const title = view.cluster || view.service;
  if ($("detail-title").textContent !== title) $("detail-body").replaceChildren(); // nothing stays unfolded
  put($("detail-title"), title);
  $("seen-in").hidden = Boolean(view.cluster) || !isLeading();
  offer($("where"), (known.status?.clusters ?? []).map(({ cluster }) => [cluster, cluster]), view.explain);
  patch($("detail-body"), body);
  showEndpoints(explanation);
  showAge(panel, shown);
  if (!panel.open) panel.showModal();
}
