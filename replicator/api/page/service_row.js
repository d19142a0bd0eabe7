// One row of the list of services: where its traffic goes, and how many endpoints are ready.
"use strict";

const DESTINATIONS = { normal: "To", failover: "Failover to", last_resort: "Last resort:" }; // by outcome

/** Says where this cluster's clients go, with the class that marks an affected service. */
function destination(route) {
  if (!route) return { text: "", mark: "" };
  if (route.outcome === "no_endpoints") return { text: "No endpoint for clients", mark: "bad" };
  const names = route.active.map((name) => (name === route.writer ? `${name} (writer)` : name));
  const text = `${DESTINATIONS[route.outcome]} ${listed(names.slice(0, 3), names.length)}`;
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

/** Summarizes a service's ready endpoints, counting those of lost clusters separately. */
function readiness(service) {
  const total = (rows, key) => rows.reduce((sum, row) => sum + row[key], 0);
  const place = (rows) => (rows.length === 1 ? rows[0].cluster : `${rows.length} clusters`);
  const serving = service.clusters.filter((row) => row.ready);
  const lost = serving.filter((row) => doubtAbout(row.cluster));
  const ready = total(serving, "ready") - total(lost, "ready");
  // A route shows whether clients suffer. Without one, the lost endpoints are all that we know.
  if (lost.length) return { mark: service.route ? "" : "bad", text: `${ready} ready; ${place(lost)} ${doubtAbout(lost[0].cluster)}` };
  if (!ready) return { mark: "bad", text: "none ready" };
  const drains = known.decisions.filter((decision) => decision.in_force && decision.kind === "drain" && (!decision.service || decision.service === nameOf(service)));
  const drained = serving.filter((row) => drains.some((decision) => decision.cluster === row.cluster));
  if (drained.length) return { mark: "", text: `${ready} ready, ${total(drained, "ready")} of them drained` };
  return { mark: "", text: `${ready} of ${total(service.clusters, "endpoints")} ready in ${place(serving)}` };
}

/** Renders the row at an index. Its service is undefined until it has been fetched. */
function serviceRow(service, index, total) {
  const name = service ? nameOf(service) : "";
  const facts = service ? [destination(service.route), readiness(service)] : [];
  const about = { id: `service-${index}`, role: "option", "data-name": name, "aria-posinset": index + 1, "aria-setsize": total };
  return make("div", { ...about, className: facts[0]?.mark ?? "", "aria-selected": Boolean(name) && name === view.service },
    make("span", { className: "name" }, name || "…"),
    ...facts.map(({ text, mark }) => text && make("span", { className: mark }, text)));
}
