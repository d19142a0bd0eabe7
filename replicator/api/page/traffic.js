// Where this cluster's clients of the selected service go. Uses the helpers in page.js.
"use strict";

const MAX_MAP_ZONES = 6;
const MAX_ZONE_LABEL = 8; // characters
const EXCLUSIONS = { not_listed: "not listed", zero_weight: "weight 0" }; // by reason

const traffic = { name: "", routes: null, error: "" };

const selectedName = () => {
  const service = known.rows.get(known.chosen);
  return service && known.total ? `${service.namespace}/${service.service}` : "";
};

/** Returns the route on display. A service has one route for each way that clients reach it. */
const shownRoute = () => traffic.routes?.find((route) => route.output === $("output").value) ?? traffic.routes?.[0];

/** Forgets the previous service's routes if the selection has changed, and fetches the new ones. */
function followSelection() {
  if (selectedName() === traffic.name) return;
  Object.assign(traffic, { name: selectedName(), routes: null, error: "" });
  showTraffic();
  clearTimeout(traffic.timer);
  traffic.timer = setTimeout(pollTraffic, 50); // a held arrow key passes many services
}

async function pollTraffic() {
  const { name } = traffic;
  if (!name) return;
  const [namespace, service] = name.split("/");
  const result = await request(`explain?${new URLSearchParams({ namespace, service })}`).then(
    (data) => ({ routes: data.routes ?? [], error: "" }),
    (error) => ({ routes: null, error: error.message }));
  if (name !== traffic.name) return;
  Object.assign(traffic, result);
  showTraffic();
}

/** Returns a cluster's part of the shown route: its state, a short label, a cause and its zones. */
function trafficOf(cluster) {
  const route = shownRoute();
  const part = route?.clusters.find((candidate) => candidate.cluster === cluster);
  if (!part) return { state: "", text: route ? "no endpoints" : "", zones: [], message: "" };
  const state = part.fallback && part.state !== "active" ? "fallback" : part.state;
  const reason = EXCLUSIONS[part.reason] ?? part.reason.replaceAll("_", " ");
  const shown = { state, text: state, zones: part.zones, message: part.message };
  if (state === "excluded") return { ...shown, cause: reason };
  if (state === "standby" && part.reason !== "not_needed") return { ...shown, text: part.ready ? "unusable" : "none ready", zones: [] };
  const lastResort = state === "active" && route.outcome === "last_resort" && route.causes[cluster] === part.reason;
  return lastResort ? { ...shown, text: "last resort", cause: reason } : shown;
}

/** Describes a cluster's traffic for the table, naming the zones that differ from the cluster. */
function trafficText({ state, text, cause, zones }) {
  return [cause ? `${text}: ${cause}` : text || "–", ...zones.filter((zone) => zone.state !== state).map((zone) => `${zone.zone} ${zone.state}`)].join("; ");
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
  const key = JSON.stringify([text, zones, message]);
  if (label.dataset.key === key) return; // redrawing would close a tooltip
  label.dataset.key = key;
  label.replaceChildren();
  draw(draw(label, "tspan", { class: state }, text), "title", {}, message);
  if (zones.length) draw(label, "tspan", {}, zones.length > 1 ? ", zones" : ", zone");
  const labels = zoneLabels(zones.map((zone) => zone.zone));
  zones.slice(0, MAX_MAP_ZONES).forEach((entry, number) => {
    const zone = draw(label, "tspan", { class: `zone ${entry.state}`, dx: 5 }, labels[number]);
    draw(zone, "title", {}, `Zone ${entry.zone}: ${entry.state}`);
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

function showTraffic() {
  const route = shownRoute(), routes = traffic.routes ?? [], outputs = $("output");
  let text = "Select a service to see where its traffic goes.";
  if (route) text = sentence(route.message);
  else if (traffic.error) text = `Could not read the route: ${traffic.error}`;
  else if (traffic.name) text = traffic.routes ? "No cluster has endpoints for this service." : "Loading …";
  put($("traffic-title"), traffic.name ? `Traffic for ${traffic.name}` : "Traffic");
  put($("route"), text);
  $("route").className = route?.fault || traffic.error ? "bad" : "";
  $("explain").hidden = !traffic.name;
  outputs.hidden = routes.length < 2;
  const key = routes.map((candidate) => candidate.title).join();
  if (routes.length && outputs.dataset.key !== key) {
    outputs.dataset.key = key;
    outputs.replaceChildren(...routes.map((candidate) => make("option", { value: candidate.output, selected: candidate === route }, candidate.title)));
  }
  if (known.status && !known.failed) showClusters();
}
