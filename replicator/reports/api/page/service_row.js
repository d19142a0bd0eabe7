// One row of the list of services: where its traffic goes, and how many endpoints are ready.
"use strict";

const DESTINATIONS = { normal: "To", failover: "Failover to", last_resort: "Last resort:" }; // by outcome

const total = (rows, key) => rows.reduce((sum, row) => sum + row[key], 0);

/** Says where this cluster's clients go, with the class that marks an affected service. */
function destination(route) {
  if (!route) return { text: "", mark: "" };
  if (route.outcome === "no_endpoints") return { text: "No endpoint for clients", mark: "bad" };
  const names = route.active.map((name) => (name === route.writer ? `${name} (writer)` : name));
  // After the loss of a zone or a node, clients may well use the same clusters as before.
  const text = `${DESTINATIONS[route.within_clusters ? "normal" : route.outcome]} ${listed(names.slice(0, 3), names.length)}`;
  if (route.several_writers) return { text: `${text}; several writers`, mark: "bad" };
  if (route.outcome === "normal") return { text, mark: "" };
  return { text, mark: route.fault ? "bad" : "warning" };
}

/** Returns why a cluster's published readiness cannot be trusted, or an empty string. */
function doubtAbout(cluster) {
  if (pathOf(cluster)?.state === "unreachable") return "unreachable";
  const row = known.status.clusters.find((candidate) => candidate.cluster === cluster);
  const reported = known.status.findings.some((finding) => finding.about === cluster && finding.code === "traffic_to_silent_cluster");
  return reported || (row?.state !== "fresh" && faultOf(known.status, cluster)) ? "silent" : "";
}

/** Names the parts of reachable clusters in which a service's ready endpoints fail probes. */
function failingParts(rows) {
  const outages = rows.map((row) => row.unreachable);
  const named = (names, noun) => (names.length > 1 ? plural(names.length, noun) : names.length && `${noun} ${names[0]}`);
  const others = total(outages, "others");
  return [
    named(outages.flatMap((outage) => outage.zones), "zone"),
    named(outages.flatMap((outage) => outage.nodes), "node"),
    others && plural(others, "endpoint"),
  ].filter(Boolean);
}

/** Summarizes a service's ready endpoints, without those that clients cannot rely on. */
function readiness(service) {
  const place = (rows) => (rows.length === 1 ? rows[0].cluster : `${rows.length} clusters`);
  const serving = service.clusters.filter((row) => row.ready);
  const lost = serving.filter((row) => doubtAbout(row.cluster));
  const impaired = serving.filter((row) => row.unreachable && !lost.includes(row));
  const ready = total(serving, "ready") - total(lost, "ready") - total(impaired.map((row) => row.unreachable), "ready");
  const silent = lost.filter((row) => doubtAbout(row.cluster) === "silent");
  const dark = lost.filter((row) => !silent.includes(row));
  const unreachable = [dark.length && place(dark), ...failingParts(impaired)].filter(Boolean).join(", ");
  const doubts = [unreachable && `${unreachable} unreachable`, silent.length && `${place(silent)} silent`].filter(Boolean);
  // A route shows whether clients suffer. Without one, the lost endpoints are all that we know.
  if (doubts.length) return { mark: service.route ? "" : "bad", text: `${ready} ready; ${doubts.join("; ")}` };
  if (!ready) return { mark: "bad", text: "none ready" };
  const drains = known.decisions.filter((decision) => decision.in_force && decision.kind === "drain" && (!decision.service || decision.service === nameOf(service)));
  const drained = serving.filter((row) => drains.some((decision) => decision.cluster === row.cluster));
  if (drained.length) return { mark: "", text: `${ready} ready, ${total(drained, "ready")} of them drained` };
  return { mark: "", text: `${ready} of ${total(service.clusters, "endpoints")} ready in ${place(serving)}` };
}

/** Renders the row at an index. Its service is undefined until it has been fetched. */
function serviceRow(service, index, count) {
  const name = service ? nameOf(service) : "";
  const facts = service ? [destination(service.route), readiness(service)] : [];
  const about = { id: `service-${index}`, role: "option", "data-name": name, "aria-posinset": index + 1, "aria-setsize": count };
  return make("div", { ...about, className: facts[0]?.mark ?? "", "aria-selected": Boolean(name) && name === view.service },
    make("span", { className: "name" }, name || "…"),
    ...facts.map(({ text, mark }) => text && make("span", { className: mark }, text)));
}
