// The agent's answers, each with its age. A view names what it needs while it renders. That is
// polled for as long as some view needs it, and then forgotten, so no view keeps a copy of its own.
"use strict";

const TIMEOUT_MS = 5000;
const PATIENCE_MS = 3000; // an answer that is overdue by this long is old
const PATIENCE_PER_REMOTE_MS = 300; // more for each query to another cluster, since those take turns
const MAX_PAUSE_MS = 10000;
const REMOTE_REQUESTS = 3; // a browser opens six connections, and queued requests would time out

const answers = new Map(); // by path
const polling = { hasNews: false, shownSince: 0 }; // the latter: when the tab last became visible

/** The agent has answered, but with an error. */
class Refusal extends Error {}

async function request(path, timeout = TIMEOUT_MS) {
  const askedAt = Date.now();
  let response, body;
  try {
    response = await fetch(`/v1/${path}`, { signal: AbortSignal.timeout(timeout) });
    setClockBy(response, askedAt);
    body = JSON.parse(plainTimes(await response.text()));
  } catch (error) {
    throw new Error(error.name === "TimeoutError" ? "no answer came in time" : "the connection to the agent failed");
  }
  if (!response.ok) throw new Refusal([body.error.message, body.error.cure].filter(Boolean).join("; "));
  return body;
}

/**
 * Returns the latest answer to a query, and keeps it up to date.
 *
 * A poll follows after `every` milliseconds, or after `rest` times as long as the last ones took.
 * No other view waits for a query that `isSlow`; see consistency.js.
 */
function need(path, { every, rest = 9, load = request, isSlow = false }) {
  if (!answers.has(path)) {
    answers.set(path, {
      path,
      data: null,
      error: "", // why the last poll failed
      askedAt: 0, // when the data was requested
      at: 0, // when it arrived
      arrived: null, // newer data with those two times, which is not shown yet
      due: 0, // when to poll next
      awaitedSince: 0, // when the first unanswered request was sent
      took: 0,
      isLoading: false,
    });
  }
  return Object.assign(answers.get(path), { every, rest, load, isSlow, isNeeded: true });
}

/** Runs a function that renders all views, and forgets the answers that it did not need. */
function keepingNeeded(renderViews) {
  for (const answer of answers.values()) answer.isNeeded = false;
  renderViews();
  for (const answer of answers.values()) if (!answer.isNeeded) answers.delete(answer.path);
}

const isRemote = (answer) => answer.path.startsWith("at/");
const remoteAnswers = () => [...answers.values()].filter(isRemote);

/** Whether an answer has data that may no longer be true. */
function isOld(answer) {
  if (!answer.data) return false;
  const patience = PATIENCE_MS + (isRemote(answer) ? PATIENCE_MS + PATIENCE_PER_REMOTE_MS * remoteAnswers().length : 0);
  const isOverdue = !answer.arrived && Date.now() > answer.due + patience;
  return Boolean(answer.error) || document.hidden || answer.at < polling.shownSince || isOverdue;
}

const currentData = (answer) => (isOld(answer) ? null : answer.data);
const isUnanswered = (answer) => Boolean(answer.error) || (answer.awaitedSince > 0 && Date.now() > answer.awaitedSince + PATIENCE_MS);

/** Polls an answer now, unless that is under way. */
function hurry(answer) {
  answer.due = Math.min(answer.due, Date.now());
}

function showArrival(answer) {
  if (answer.arrived) Object.assign(answer, answer.arrived, { arrived: null, error: "" });
}

async function poll(answer) {
  const began = Date.now();
  answer.isLoading = true;
  answer.awaitedSince ||= began;
  let pause = answer.every;
  try {
    const data = await answer.load(answer.path);
    const took = Date.now() - began;
    // One slow answer, such as the first after a hang, must not slow the polls down.
    pause = Math.max(pause, Math.min(MAX_PAUSE_MS, answer.rest * Math.min(took, answer.took)));
    Object.assign(answer, { arrived: { data, askedAt: began, at: Date.now() }, awaitedSince: 0, took });
    if (!currentData(answer) || answer.isSlow) showArrival(answer);
  } catch (error) {
    Object.assign(answer, { error: error.message, arrived: null });
    if (error instanceof Refusal) answer.data = null;
  }
  answer.due = Date.now() + pause;
  answer.isLoading = false;
  polling.hasNews = true;
  if (isRemote(answer)) pollDue();
}

/** Starts the polls that are due, the most overdue first. A hidden page costs the agent nothing. */
function pollDue() {
  if (document.hidden) return;
  // A newer answer would have to wait for yet another status.
  const awaitsStatus = (answer) => answer.arrived && answer.path !== "status";
  const due = [...answers.values()].filter((answer) => !answer.isLoading && !awaitsStatus(answer) && answer.due <= Date.now());
  const free = REMOTE_REQUESTS - remoteAnswers().filter((answer) => answer.isLoading).length;
  const remote = due.filter(isRemote).sort((a, b) => a.due - b.due).slice(0, Math.max(0, free));
  [...due.filter((answer) => !isRemote(answer)), ...remote].forEach(poll);
}

/** Marks all data as old until it has been fetched again, because a hidden page does not poll. */
function resumePolling() {
  polling.shownSince = Date.now();
  for (const answer of answers.values()) {
    if (!answer.error) answer.awaitedSince = answer.isLoading ? Date.now() : 0;
    hurry(answer);
  }
}
