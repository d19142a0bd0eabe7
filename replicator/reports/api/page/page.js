// Starts the status page. Each view is a function of the address (address.js) and of the agent's
// answers (answers.js). Events and polls change only those two, and then all views are rendered.
"use strict";

const TICK_MS = 100;
const REDRAW_MS = 500; // without news, because the data ages

let renderedAt = 0;

function render() {
  renderedAt = performance.now();
  polling.hasNews = false;
  keepingNeeded(() => {
    updateKnown();
    showHeader();
    showServices();
    showTraffic();
    showTimeline();
    showPanel();
  });
}

function tick() {
  if (document.hidden) return;
  pollDue();
  if (polling.hasNews || performance.now() - renderedAt > REDRAW_MS) render();
}

function on(target, type, handle = () => {}) {
  target.addEventListener(type, (event) => {
    handle(event);
    render();
  });
}

function openCluster(event) {
  const cluster = event.target.closest("[data-cluster]")?.dataset.cluster;
  if (cluster) visit({ cluster, explain: "" });
}

on($("search"), "input", searched);
on($("search"), "keydown", pressedInList);
on($("services"), "keydown", pressedInList);
on($("services"), "scroll");
on($("rows"), "click", clickedInList);
on($("rows"), "dblclick", explainSelected);
on($("affected"), "change", () => visit({ affected: $("affected").checked ? "1" : "" }));
on($("list-affected"), "click", listAffected);
on($("explain"), "click", explainSelected);
on($("output"), "change", () => visit({ output: $("output").value }));
on($("map"), "click", openCluster);
on($("clusters"), "click", openCluster);
on($("where"), "change", () => adjustView({ explain: $("where").value }));
on($("clients"), "change", () => visit({ clients: $("clients").value }));
on($("events"), "click", openPastService);
on($("close"), "click", closePanel);
on($("detail"), "cancel", closePanel);
on($("detail"), "click", copyCommand);
$("happened").addEventListener("toggle", render, { capture: true }); // this event does not bubble
on(window, "popstate", readAddress);
on(document, "visibilitychange", () => {
  if (!document.hidden) resumePolling();
  followChanges();
});

readAddress();
followChanges();
render();
pollDue();
setInterval(tick, TICK_MS);
