// Where this cluster's clients of the selected service go.
"use strict";

const EXPLAIN_POLL_MS = 1000;
const MAX_MAP_ZONES = 6;
const MAX_ZONE_LABEL = 8; // characters
const EXCLUSIONS = { not_listed: "not listed", zero_weight: "weight 0" }; // by reason

/** Returns a cluster's explanation of the selected service. */
function needExplanation(cluster) {
  if (!view.service || serviceMistake()) return NO_ANSWER;
  const [namespace, service] = view.service.split("/");
  return needOf(cluster, `explain?${new URLSearchParams({ namespace, service })}`, { every: EXPLAIN_POLL_MS });
}

/** Returns the route that the reader has chosen. There is one for each way to reach the service. */
const shownRoute = ({ data }) => data?.routes?.find((route) => route.output === view.output) ?? data?.routes?.[0];

const isFailing = (route) => route.fault || route.outcome === "no_endpoints";

/**
 * Returns a cluster's part of a route: its state, a short label, a cause and its zones.
 * The state only chooses a style. A fallback is a standby that clients turn to by themselves.
 */
function trafficOf(route, cluster) {
  const part = route?.clusters.find((candidate) => candidate.cluster === cluster);
  const idle = route?.outcome === "no_endpoints" ? "failing" : "standby";
  if (!part) return { state: route ? idle : "", text: route ? "no endpoints" : "", zones: [], message: "" };
  const state = part.fallback && part.state !== "active" ? "fallback" : part.state;
  const reason = EXCLUSIONS[part.reason] ?? spaced(part.reason);
  const shown = { state, text: part.state, zones: part.zones, message: part.message };
  if (part.reason === "writer") return { ...shown, text: `${part.state} (writer)` };
  if (part.reason === "not_writer") return { ...shown, state: idle, text: "not the writer", zones: [] };
  if (state === "excluded") return { ...shown, cause: reason };
  if (state === "standby" && part.reason !== "not_needed") return { ...shown, state: idle, text: part.ready ? "unusable" : "none ready", zones: [] };
  const lastResort = state === "active" && route.outcome === "last_resort" && route.causes[cluster] === part.reason;
  return lastResort ? { ...shown, text: "last resort", cause: reason } : shown;
}

/** Returns the word that `explain` has for a state. */
const stateName = (state) => (state === "fallback" ? "standby" : state);

/** Describes a cluster's traffic for the table, naming the zones that differ from the cluster. */
function trafficText({ state, text, cause, zones }) {
  const differing = zones.filter((zone) => stateName(zone.state) !== stateName(state));
  return [cause ? `${text}: ${cause}` : text || "–", ...differing.map((zone) => `${zone.zone} ${stateName(zone.state)}`)].join("; ");
}

/** Shortens zone names to the part that differs, such as a, b and c. */
function zoneLabels(names) {
  const shares = (length) => names.every((name) => name.length > length && name.startsWith(names[0].slice(0, length)));
  let length = 0;
  while (names.length > 1 && shares(length + 1)) length++;
  return names.map((name) => name.slice(length)).map((name) => (name.length > MAX_ZONE_LABEL ? `…${name.slice(1 - MAX_ZONE_LABEL)}` : name));
}

/** Writes a cluster's state and zones into a text element of the map. */
function drawTrafficLabel(label, { state, text, zones, message }) {
  const key = JSON.stringify([state, text, zones, message]);
  if (label.dataset.key === key) return; // redrawing would close a tooltip
  label.dataset.key = key;
  label.replaceChildren();
  draw(draw(label, "tspan", { class: state }, text), "title", {}, message);
  if (zones.length) draw(label, "tspan", {}, zones.length > 1 ? ", zones" : ", zone");
  const labels = zoneLabels(zones.map((zone) => zone.zone));
  zones.slice(0, MAX_MAP_ZONES).forEach((entry, number) => {
    const zone = draw(label, "tspan", { class: `zone ${entry.state}`, dx: 5 }, labels[number]);
    draw(zone, "title", {}, `Zone ${entry.zone}: ${stateName(entry.state)}`);
  });
  if (zones.length > MAX_MAP_ZONES) draw(label, "tspan", { dx: 5 }, `+${zones.length - MAX_MAP_ZONES}`);
}

/** Draws an arrow from this cluster to a remote one that is active or a fallback. */
function drawFlow(flow, cluster, state) {
  const [from, to] = [known.status.agent.cluster, cluster].map((name) => map.places.get(name));
  const shown = from && from !== to && ["active", "fallback"].includes(state);
  flow.setAttribute("class", shown ? `flow ${state}` : "flow");
  if (!shown) return;
  const length = Math.hypot(to.x - from.x, to.y - from.y);
  const [right, down] = [(to.x - from.x) / length, (to.y - from.y) / length];
  const point = (back, aside) => `${to.x - back * right - aside * down} ${to.y - back * down + aside * right}`;
  flow.shaft.setAttribute("d", `M${point(length - 14, 0)} L${point(28, 0)}`);
  flow.head.setAttribute("d", `M${point(14, 0)} L${point(30, 8)} L${point(30, -8)} Z`);
}

function routeText(route, { data, error }) {
  if (route) return sentence(route.message);
  if (isStandby()) return "Only the leader knows the routes.";
  if (!view.service) return "Select a service to see where its traffic goes.";
  if (serviceMistake()) return serviceMistake();
  if (data) return "No cluster has endpoints for this service.";
  return error ? `Could not read the route: ${error}` : "Loading …";
}

function showTraffic() {
  const answer = needExplanation(localCluster());
  const routes = answer.data?.routes ?? [], route = shownRoute(answer);
  put($("traffic-title"), view.service ? `Traffic for ${view.service}` : "Traffic");
  put($("route"), routeText(route, answer));
  $("route").className = (route ? isFailing(route) : answer.error || serviceMistake()) ? "bad" : "";
  $("explain").hidden = answer === NO_ANSWER;
  $("output").hidden = routes.length < 2;
  offer($("output"), routes.map((candidate) => [candidate.output, candidate.title]), route?.output ?? "");
  if (known.status) showClusters(route);
  showAge($("traffic"), [answer, known.history]);
}
