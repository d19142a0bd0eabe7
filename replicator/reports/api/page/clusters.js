// The cluster map and table.
"use strict";

const DENSE = 12; // with more clusters, each gets one line of text below its name
const MAX_MAPPED = 40; // with more clusters, the map would not fit on a screen
const LABEL_HEIGHT = 38; // of a name and that line
// By finding code.
const STATES = { never_connected: "not connected", unreachable: "disconnected", cluster_unreachable: "pods unreachable" };

/** Returns the links between clusters. A link is faulty if either end reports a fault. */
function links() {
  const byEnds = new Map();
  const me = known.status.agent.cluster;
  for (const status of statuses()) {
    const here = status.agent.cluster;
    for (const peer of status.peers) {
      if (peer.state === "not_chosen") continue;
      const fault = faultOf(status, peer.cluster);
      const ends = [here, peer.cluster].sort();
      const key = ends.join(" ");
      const link = byEnds.get(key) ?? { key, ends, ours: ends.includes(me), fault: null, rtt: null };
      link.fault ??= fault ? fault.message : null;
      link.rtt ??= peer.rtt_ms;
      byEnds.set(key, link);
    }
  }
  if (map.places.size <= DENSE) return byEnds;
  // Hundreds of healthy links between other clusters would hide the faulty ones.
  return new Map([...byEnds].filter(([, link]) => link.ours || link.fault));
}

/** Returns the height of the ellipse, which grows so that each cluster has room for its label. */
const spanOf = (names) => Math.max(310, (LABEL_HEIGHT * names.length) / 2);

/** Positions clusters on an ellipse, with the local one on top. */
function places(names) {
  const turn = (2 * Math.PI) / names.length;
  return new Map(names.map((name, number) => {
    const angle = number * turn;
    if (names.length > DENSE) { // equal vertical steps keep the labels apart
      const down = 1 - 2 * Math.abs(angle / Math.PI - 1), right = Math.sign(Math.sin(angle)) * Math.sqrt(1 - down ** 2);
      return [name, { x: 390 + 170 * right, y: 48 + (spanOf(names) * (1 + down)) / 2, right, down }];
    }
    const [right, down] = [Math.sin(angle), -Math.cos(angle)];
    return [name, { x: 390 + 200 * right, y: 208 + 138 * down, right, down }];
  }));
}

const map = { names: "", places: new Map(), nodes: new Map(), lines: new Map() };

function layOut(names) {
  const svg = $("map");
  svg.replaceChildren();
  Object.assign(map, { names: names.join(), places: places(names), nodes: new Map(), lines: new Map() });
  map.wires = draw(svg, "g", {});
  const flows = draw(svg, "g", {});
  const dense = names.length > DENSE;
  svg.setAttribute("viewBox", `0 0 780 ${dense ? spanOf(names) + 102 : 414}`);
  svg.classList.toggle("dense", dense);
  svg.parentNode.classList.toggle("unmapped", names.length > MAX_MAPPED);
  for (const name of names) {
    const { x, y, right, down } = map.places.get(name);
    const node = draw(svg, "g", { "data-cluster": name });
    const beside = Math.abs(right) > 0.2;
    const at = { x: x + (beside ? 16 * Math.sign(right) : 0), "text-anchor": beside ? (right > 0 ? "start" : "end") : "middle" };
    const top = beside ? y - 2 + (dense ? 0 : 8 * down) : y + (down < 0 ? (dense ? -32 : -50) : 29);
    draw(node, "circle", { cx: x, cy: y, r: dense ? 7 : 10 });
    draw(node, "text", { ...at, y: top }, name);
    node.traffic = draw(node, "text", { ...at, y: top + 17, class: "traffic" });
    node.note = draw(node, "text", { ...at, y: top + (dense ? 17 : 33), class: "small" });
    node.flow = draw(flows, "g", { class: "flow" });
    node.flow.shaft = draw(node.flow, "path", {});
    node.flow.head = draw(node.flow, "path", { class: "head" });
    map.nodes.set(name, node);
  }
}

function drawLink(link, labelled) {
  const [a, b] = link.ends.map((name) => map.places.get(name));
  if (!a || !b) return;
  let line = map.lines.get(link.key);
  if (!line) {
    line = draw(map.wires, "line", { x1: a.x, y1: a.y, x2: b.x, y2: b.y });
    line.hint = draw(line, "title", {});
    const far = link.ends[0] === known.status.agent.cluster ? b : a;
    const near = far === a ? b : a;
    const at = { x: near.x + 0.6 * (far.x - near.x), y: near.y + 0.6 * (far.y - near.y) + 4 };
    line.label = draw($("map"), "text", { ...at, class: "trip" });
    map.lines.set(link.key, line);
  }
  line.setAttribute("class", link.fault ? "bad" : link.ours ? "ours" : "");
  put(line.hint, `${link.ends.join(" – ")}: ${link.fault ?? trip(link.rtt)}`);
  put(line.label, labelled && link.ours ? (link.fault ? "✗" : trip(link.rtt)) : "");
  line.label.setAttribute("class", link.fault ? "trip bad" : "trip");
}

/** Describes the drains and weights in force for a cluster, or returns an empty string. */
function restrictionOf(cluster) {
  const all = restrictionsOf(cluster);
  const drain = drainOf(cluster), weight = all.find((decision) => decision.kind === "weight" && !decision.service);
  if (drain) return drainState(drain);
  const services = (kind) => all.filter((decision) => decision.kind === kind && decision.service).length;
  return [
    weight && `weight ${weight.setting}%`,
    services("drain") && `${plural(services("drain"), "service")} drained`,
    services("weight") && `${plural(services("weight"), "service")} weighted`,
  ].filter(Boolean).join(", ");
}

const unreachableZones = (path) => (path?.unreachable_zones ?? []).map((entry) => entry.zone);

/** Returns the probe verdict on a cluster and its zones. */
function pathState(path) {
  const zones = unreachableZones(path);
  return path?.state === "reachable" && zones.length ? `reachable except ${zones.join(", ")}` : path?.state ?? "–";
}

/** Names a fault in a few words, which must fit beside the cluster on the map. */
function faultName(fault) {
  if (fault.code !== "zone_unreachable") return STATES[fault.code] ?? spaced(fault.code);
  const zones = unreachableZones(pathOf(fault.about));
  return `${zones.length === 1 ? `zone ${zones[0]}` : plural(zones.length, "zone")} unreachable`;
}

/** Summarizes a cluster's fault or freshness, and its drains and weights. */
function stateOf(row) {
  const fault = faultOf(known.status, row.cluster);
  const freshness = isOutdated() ? `was ${row.state}` : row.state;
  const words = [fault ? faultName(fault) : row.self ? "this cluster" : freshness];
  const restriction = restrictionOf(row.cluster);
  if (restriction) words.push(restriction);
  return { bad: Boolean(fault), restriction, text: words.join(", ") };
}

/** Ranks the rows of a long table: faults, then drains and weights, then this cluster. */
function urgencyOf(row) {
  const { bad, restriction } = stateOf(row);
  return bad ? 3 : restriction ? 2 : row.self ? 1 : 0;
}

/** Returns the age of what the page knows about a remote cluster. */
function lastHeard({ self, staleness_seconds: seconds = null }) {
  return self || seconds === null ? "–" : age(seconds + secondsSince(known.agent.at));
}

function showClusters(route) {
  const { peers } = known.status;
  const clusters = clusterRows();
  const mine = clusters.findIndex((row) => row.self);
  const names = [...clusters.slice(mine), ...clusters.slice(0, Math.max(0, mine))].map((row) => row.cluster);
  if (map.names !== names.join()) layOut(names);
  const now = links();
  for (const link of now.values()) drawLink(link, names.length <= 8);
  for (const [key, line] of map.lines) {
    if (now.has(key)) continue;
    line.label.remove();
    line.remove();
    map.lines.delete(key);
  }
  const body = $("clusters");
  while (body.children.length > clusters.length) body.lastChild.remove();
  if (clusters.length > DENSE) clusters.sort((a, b) => urgencyOf(b) - urgencyOf(a));
  clusters.forEach((row, number) => {
    const state = stateOf(row);
    const routed = trafficOf(route, row.cluster);
    const peer = peers.find((candidate) => candidate.cluster === row.cluster);
    const lag = row.convergence_ms?.p50;
    const line = body.children[number] ?? body.appendChild(clusterRow());
    line.className = state.bad ? "bad" : state.restriction ? "restricted" : "";
    const cells = [state.text, trafficText(routed), pathState(pathOf(row.cluster)), lastHeard(row), trip(peer?.rtt_ms), trip(lag), String(row.services)];
    put(line.querySelector("button"), row.cluster);
    line.querySelector("button").dataset.cluster = row.cluster;
    cells.forEach((text, column) => put(line.children[column + 1], text));
    const node = map.nodes.get(row.cluster);
    node.setAttribute("class", `${line.className} ${row.self ? "self" : ""}`);
    node.dataset.traffic = line.children[2].dataset.traffic = routed.state;
    const note = state.bad || row.self ? state.text : state.restriction;
    put(node.note, note);
    drawTrafficLabel(node.traffic, note && clusters.length > DENSE ? { ...routed, text: "", zones: [] } : routed);
    drawFlow(node.flow, row.cluster, routed.state);
  });
}

function clusterRow() {
  const button = make("button", { type: "button" });
  const [, ...titles] = $("clusters").parentNode.querySelectorAll("th");
  const cells = titles.map((title) => make("td", { "data-title": title.textContent })); // for narrow screens
  return make("tr", {}, make("td", {}, button), ...cells);
}
