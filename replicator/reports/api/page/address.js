// What the reader has chosen to see. It is kept in the address, for Back, reloads and links.
"use strict";

const view = {
  search: "",
  affected: "", // "1" lists only the affected services
  service: "", // NAMESPACE/NAME; if empty, the list selects its best match
  output: "", // which of the service's routes the map shows
  explain: "", // the service's panel is open, as seen in this cluster
  cluster: "", // this cluster's panel is open
  clients: "", // the cluster whose clients the timeline covers; if empty, this one
};

function readAddress() {
  const query = new URLSearchParams(location.search);
  for (const key of Object.keys(view)) view[key] = query.get(key) ?? "";
  view.affected = ["1", "true"].includes(view.affected) ? "1" : "";
}

/** Says what is wrong with the service in the address, or returns an empty string. */
function serviceMistake() {
  if (!view.service || /^[^/]+\/[^/]+$/.test(view.service)) return "";
  return `Give the service in the address as NAMESPACE/NAME, not as ${view.service}, or select it in the list.`;
}

function addressOfView() {
  const query = new URLSearchParams(Object.entries(view).filter(([, value]) => value));
  return `/${query.size ? "?" : ""}${query.toString().replaceAll("%2F", "/")}`;
}

/** Changes the view without a step for Back, as typing and the arrow keys do. */
function adjustView(changes) {
  Object.assign(view, changes);
  history.replaceState(null, "", addressOfView());
}

/** Goes to another view, from which Back returns. */
function visit(changes) {
  if (Object.entries(changes).every(([key, value]) => view[key] === value)) return;
  Object.assign(view, changes);
  history.pushState(null, "", addressOfView());
}
