// How far an evacuation has come. Each agent knows only whether its own clients have moved.
"use strict";

/** Returns the services whose clients stay, as each cluster reports them; undefined without a report. */
function stayingByCluster({ cluster, service }) {
  const isSame = (row) => row.kind === "evacuate" && row.cluster === cluster && row.service === service;
  const reported = new Map(statuses().map((status) => [status.agent.cluster, status.routing?.restrictions?.find(isSame)?.staying]));
  return new Map(known.status.clusters.map((row) => [row.cluster, reported.get(row.cluster)]));
}

const unconfirmedClusters = (evacuation) => [...stayingByCluster(evacuation)].filter(([, staying]) => !staying).map(([name]) => name);

function drainState(drain) {
  if (!drain.evacuated) return "drained";
  if ([...stayingByCluster(drain).values()].some((staying) => staying?.count)) return "partly evacuated";
  return unconfirmedClusters(drain).length ? "evacuation unconfirmed" : "evacuated";
}

/** Takes back an agent's notice of a complete evacuation, as `doctor` does, unless all confirm it. */
function withDoubt(notice) {
  const [claim, service = null, cluster] = notice.message.match(/^(?:(\S+) of )?(\S+) is evacuated /) ?? [];
  const unknown = claim && listed(unconfirmedClusters({ cluster, service }).sort());
  if (!unknown) return notice;
  const message = notice.message.replace(" is evacuated ", " may be only partly evacuated ");
  return { ...notice, message: `${message}: it is unknown whether clients in ${unknown} moved`, isUnconfirmed: true };
}
