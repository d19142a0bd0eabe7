// The histogram of endpoint changes above the timeline, fed by the agent's event stream.
"use strict";

const STEP_MS = 5000, STEPS = 60; // the buckets
const RECONNECT_MS = 2000;

const pace = {
  stream: null,
  since: Date.now(), // when the stream last opened; changes before that may be missing
  counts: new Map(), // step -> changes
  last: "",
};

function countChange(event) {
  const { op, item, origin } = JSON.parse(event.data);
  const step = Math.floor(Date.now() / STEP_MS);
  pace.counts.set(step, (pace.counts.get(step) ?? 0) + 1);
  pace.last = `${nameOf(item)} ${item.address} ${op === "add" ? "published" : "removed"} by ${origin}`;
}

function followChanges() {
  pace.stream?.close(); // browsers limit connections per host, so a hidden page releases its stream
  pace.stream = document.hidden ? null : new EventSource("/v1/watch");
  pace.stream?.addEventListener("open", () => Object.assign(pace, { since: Date.now(), last: "" }));
  pace.stream?.addEventListener("message", countChange);
  pace.stream?.addEventListener("error", ({ target }) => {
    target.close(); // the browser would resume at a position that another leader does not know
    if (target === pace.stream) setTimeout(followChanges, RECONNECT_MS);
  });
}

/** Draws the histogram, with a line for each marked event of the timeline. */
function showPace(events) {
  const now = Math.floor(Date.now() / STEP_MS), windowStart = Date.now() - STEP_MS * STEPS;
  const strip = $("pace");
  const most = Math.max(10, ...pace.counts.values());
  let changes = 0;
  strip.replaceChildren();
  for (const [step, count] of pace.counts) {
    if (step <= now - STEPS) pace.counts.delete(step);
    if (step >= Math.floor(pace.since / STEP_MS)) changes += count;
    const height = (40 * count) / most;
    draw(strip, "rect", { x: 600 - (now - step + 1) * 10, y: 48 - height, width: 8, height });
  }
  for (const event of events.filter(({ kind, at }) => kind && at > agentTime(windowStart))) {
    draw(strip, "rect", { x: 600 - (agentTime() - event.at) / 500, y: 0, width: 2, height: 48, class: event.kind });
  }
  const period = pace.since > windowStart ? `since ${moment(agentTime(pace.since))}` : "in the last five minutes";
  put($("latest"), isLeading() ? `${plural(changes, "endpoint")} changed ${period}${pace.last && `; last: ${pace.last}`}` : "");
}
