// The agent's clock. It dates everything that the page shows, because the browser's may be wrong.
"use strict";

let clockOffset = 0; // how far the agent's clock is ahead, in milliseconds

/** Corrects the offset no more than a response demands, since its Date header has whole seconds. */
function setClockBy(response, askedAt) {
  const second = Date.parse(response.headers.get("Date"));
  const least = second - Date.now(), most = second + 1000 - askedAt;
  if (second) clockOffset = Math.min(Math.max(clockOffset, least), most);
}

/** Converts a time of the browser's clock. */
const agentTime = (at = Date.now()) => at + clockOffset;
