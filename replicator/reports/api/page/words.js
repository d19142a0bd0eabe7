// Formats numbers, times and lists. All times are in UTC, like those of the CLI and the logs.
"use strict";

const MAX_NAMES = 5; // in a sentence; the rest are counted

function age(seconds) {
  if (seconds === null || seconds === undefined) return "–";
  if (seconds < 10) return `${seconds.toFixed(1)} s`;
  if (seconds < 120) return `${Math.round(seconds)} s`;
  return seconds < 7200 ? `${Math.round(seconds / 60)} min` : `${Math.round(seconds / 3600)} h`;
}

/** Formats a length of time as `replicator history` does, in two units. */
function duration(seconds) {
  const [days, hours, minutes] = [86400, 3600, 60].map((unit) => Math.floor(seconds / unit));
  if (days) return `${days} d ${hours % 24} h`;
  if (hours) return `${hours} h ${minutes % 60} m`;
  return minutes ? `${minutes} m ${Math.floor(seconds % 60)} s` : age(seconds);
}

const secondsSince = (at) => (Date.now() - at) / 1000;
const nanotime = (text) => Number(BigInt(text) / 1000000n);

/** Rewrites the timestamps in a text, such as a sentence of the agent, in the page's format. */
const plainTimes = (text) => text.replace(/(\d{4}-\d\d-\d\d)T(\d\d:\d\d:\d\d)(\.\d+)?Z/g, "$1 $2 UTC");
const moment = (at) => plainTimes(new Date(at).toISOString());

const trip = (ms) => (ms === null || ms === undefined ? "–" : `${ms < 10 ? ms.toFixed(1) : Math.round(ms)} ms`);
const sentence = (text) => text.charAt(0).toUpperCase() + text.slice(1);
const sentences = (texts) => texts.filter(Boolean).map((text) => `${text}.`).join(" ");
const spaced = (code) => code.replaceAll("_", " ");
const plural = (count, noun) => `${count} ${noun}${count === 1 ? "" : "s"}`;
const nameOf = (row) => `${row.namespace}/${row.service}`;

/** Names the first few of `count` things. */
function listed(names, count = names.length) {
  const shown = names.slice(0, MAX_NAMES);
  return shown.join(", ") + (count > shown.length ? ` and ${count - shown.length} more` : "");
}
