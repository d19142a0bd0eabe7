// Says in each view how old its data is.
"use strict";

/** Says for how long this agent has been silent, or returns an empty string if it answers. */
function silence() {
  if (!isUnanswered(known.agent)) return "";
  return `This agent has not responded for ${age(secondsSince(known.agent.awaitedSince))}.`;
}

/** Dates a view by the oldest answer that it shows, and dims it if any of them is old. */
function showAge(container, shown) {
  const isOldView = isOutdated() || shown.some(isOld);
  const at = Math.min(known.agent.at, ...shown.filter((answer) => answer.data).map((answer) => answer.at));
  let text = known.status ? `Updated ${moment(agentTime(at))}` : silence();
  if (isOldView) text = `Outdated: this is the state of ${moment(agentTime(at))}, ${age(secondsSince(at))} ago. ${silence()}`;
  container.classList.toggle("old", isOldView);
  put(container.querySelector(".age"), text);
}
