// The part of a cluster's panel that lists its drains and weights, with the commands that end them.
"use strict";

let copiedCommand = "";

function command(words) {
  const text = `replicator ${words} --agent ${location.host}`;
  return make("div", { className: "command" },
    make("pre", {}, text), make("button", { type: "button" }, copiedCommand === text ? "Copied" : "Copy"));
}

async function copyCommand(event) {
  const shown = event.target.closest(".command button")?.previousSibling;
  if (!shown) return;
  getSelection().selectAllChildren(shown); // allows a manual copy if clipboard access is denied
  await navigator.clipboard.writeText(shown.textContent);
  copiedCommand = shown.textContent;
}

/** Says how far a drain has come, in words that its author can follow. */
const drainText = (drain) => (drain.evacuated ? `${drainState(drain)}; requested` : drainState(drain));

function renderDecision(decision) {
  const { kind, cluster, service } = decision;
  const state = kind === "drain" ? drainText(decision) : `weight ${decision.setting}%, set`;
  const subject = service ? `${service}: ${state}` : sentence(state);
  const until = decision.ends ? ` until ${moment(nanotime(decision.ends))}` : "";
  const reason = decision.reason ? `: ${decision.reason}` : "";
  const ending = kind === "drain" ? `undrain ${cluster}` : `weight ${cluster} 100`;
  return make("div", { "data-key": `${kind} ${service}` },
    paragraph(`${subject} by ${decision.by}${until}${reason}. To end this:`),
    command(service ? `${ending} --service ${service}` : ending));
}

function decisionsAbout(name) {
  const parts = restrictionsOf(name).map(renderDecision);
  if (!parts.length) return [];
  const caution = doubtAbout(name) && paragraph(`${name} may be down, so check its pods before you end a decision.`, "bad");
  return [make("h3", {}, "Decisions in force"), make("div", { id: "decisions" }, caution, ...folded(parts, MAX_NAMES, "more decision"))];
}

function drainAdvice(name) {
  if (drainOf(name)) return [];
  return [make("h3", {}, "Drain"), paragraph("To move its traffic to the other clusters, run:"), command(`drain ${name} --reason "…"`)];
}
