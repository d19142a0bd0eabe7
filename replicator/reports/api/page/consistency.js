// Decides when a new answer is shown, so that all views show a change of routing at the same time.
//
// Queries are polled at different rates, so any of them can be the first to see a change. An answer
// therefore waits for the next status. If that shows a change, it waits too, until the other
// queries have been answered again.
"use strict";

const change = {
  routing: "", // of the latest status
  at: 0, // when the first status with that routing arrived
  heldSince: 0, // since when answers are held back; 0 if they are not
};

/** Returns the decisions, routes and verdicts of a status, without the times that drift. */
function routingOf({ routing }) {
  return JSON.stringify([
    routing?.restrictions,
    routing?.restrictions_omitted,
    routing?.affected?.map((group) => [group.outcome, group.active, group.causes, group.services]),
    routing?.paths?.map((path) => [path.cluster, path.state, unreachableZones(path)]),
  ]);
}

/** Notes whether the latest status differs from the previous one. */
function noteChange(status) {
  const { data, at } = status.arrived ?? status;
  const routing = data ? routingOf(data) : change.routing;
  if (routing === change.routing) return;
  Object.assign(change, { routing, at, heldSince: change.heldSince || Date.now() });
  for (const answer of answers.values()) if (answer.isSlow) hurry(answer);
}

/** Shows the answers that have arrived, as far as they agree with the status. */
function showArrivals() {
  const status = answers.get("status");
  noteChange(status);
  const others = [...answers.values()].filter((answer) => answer !== status);
  const predatesChange = (answer) => (answer.arrived ?? answer).askedAt < change.at;
  const behind = others.filter((answer) => answer.data && !answer.error && !answer.isSlow && predatesChange(answer));
  for (const answer of behind) {
    answer.arrived = null;
    hurry(answer);
  }
  const wasHeld = change.heldSince > 0;
  if (wasHeld && behind.length && Date.now() < change.heldSince + PATIENCE_MS) return;
  change.heldSince = 0;
  showArrival(status);
  for (const answer of others) {
    if (wasHeld || status.error || answer.arrived?.at <= status.askedAt) showArrival(answer);
  }
}
