// A cluster's panel: the findings about it, the prediction of its outage, and its drain.
"use strict";

let copiedCommand = "";

const command = (text) => make("div", { className: "command" },
  make("pre", {}, text), make("button", { type: "button" }, copiedCommand === text ? "Copied" : "Copy"));

async function copyCommand(event) {
  const shown = event.target.closest(".command button")?.previousSibling;
  if (!shown) return;
  getSelection().selectAllChildren(shown); // allows a manual copy if clipboard access is denied
  await navigator.clipboard.writeText(shown.textContent);
  copiedCommand = shown.textContent;
}

/** Renders the agents' findings about a cluster. Those that many agents share are folded. */
function reportsAbout(name) {
  const groups = new Map();
  for (const finding of findings().filter(({ about, by }) => (about || by) === name)) {
    groups.set(finding.key, [...(groups.get(finding.key) ?? []), finding]);
  }
  return [...groups.values()].flatMap((group) => {
    const lines = group.map((finding) => paragraph(`In ${finding.by}: ${finding.message}${finding.cure ? `; ${finding.cure}` : ""}.`));
    if (lines.length <= MAX_NAMES) return lines;
    return [lines[0], make("details", { "data-key": group[0].key }, make("summary", {}, plural(lines.length - 1, "similar report")), ...lines.slice(1))];
  });
}

function drainAdvice(name) {
  const drain = drainOf(name), agent = `--agent ${location.host}`;
  if (!drain) {
    return [make("h3", {}, "Drain"), paragraph("To move its traffic to the other clusters, run:"), command(`replicator drain ${name} --reason "…" ${agent}`)];
  }
  const until = drain.ends ? ` until ${moment(nanotime(drain.ends))}` : "";
  const text = `Drained by ${drain.by}${until}${drain.reason ? `: ${drain.reason}` : ""}. To end the drain:`;
  return [make("h3", {}, "Drained"), paragraph(text), command(`replicator undrain ${name} ${agent}`)];
}

function clusterPanel(name) {
  const reports = reportsAbout(name), path = pathOf(name), prediction = whatIf(name);
  const reporters = listed(statuses().map((status) => status.agent.cluster));
  const body = [
    make("div", { id: "reports" },
      ...(reports.length ? reports : [paragraph(`No fault in this cluster is reported by ${reporters}.`)]),
      path && paragraph(`Data path: ${pathState(path)}${path.detail ? ` (${path.detail})` : ""}.`)),
    make("h3", {}, `What if ${name} goes down?`),
    ...prediction.body,
    ...drainAdvice(name),
    paragraph("This page is read-only, because decisions are signed with an operator's key. Set REPLICATOR_OPERATOR to its directory.", "quiet"),
  ];
  return { body, shown: [known.history, ...prediction.shown] };
}
