// The list of services and its selection. Only the rows near the visible ones exist.
"use strict";

const SERVICES_POLL_MS = 1000;
const ROW_HEIGHT = 50; // in pixels, of a row that has not been measured; wrapped text makes it taller
const RENDERED_ROWS = 80;
const OVERSCAN = 20; // rendered rows above the visible ones
const FETCHED_ROWS = 100; // in one request

const list = {
  filter: "", // the search and the checkbox that `total` belongs to
  total: 0,
  isEmpty: false, // the agent has answered that nothing matches
  affected: 0,
  rows: new Map(), // index -> service, for the fetched ones
  heights: new Map(), // index -> pixels, for the rows that have been rendered
  target: null, // the index to select once its row has been fetched
  revealed: "", // the selected service that the list has scrolled to
};

const selectedIndex = () => [...list.rows].find(([, service]) => nameOf(service) === view.service)?.[0];

const heightOf = (index) => list.heights.get(index) ?? ROW_HEIGHT;

/** Returns the height of the rows above an index. A row keeps its height when it is no longer rendered. */
function offsetOf(index) {
  let offset = 0;
  for (let above = 0; above < index; above++) offset += heightOf(above);
  return offset;
}

/** Returns the index of the first row that begins in view. */
function firstVisible() {
  let index = 0;
  for (let hidden = $("services").scrollTop; hidden > 0; index++) hidden -= heightOf(index);
  return index;
}

const firstRendered = () => Math.max(0, Math.min(firstVisible() - OVERSCAN, list.total - RENDERED_ROWS));

function renderRows(start) {
  const end = Math.max(start, Math.min(start + RENDERED_ROWS, list.total));
  const indexes = Array.from({ length: end - start }, (_, number) => start + number);
  $("rows").style.paddingBlock = `${offsetOf(start)}px ${Math.max(0, offsetOf(list.total) - offsetOf(end))}px`;
  patch($("rows"), indexes.map((index) => serviceRow(list.rows.get(index), index, list.total)));
  for (const index of indexes.filter((fetched) => list.rows.has(fetched))) {
    list.heights.set(index, $(`service-${index}`).getBoundingClientRect().height);
  }
}

function needServices(parameters) {
  const query = new URLSearchParams({ search: view.search, affected: view.affected ? 1 : 0, ...parameters });
  return needOf(localCluster(), `services?${query}`, { every: SERVICES_POLL_MS });
}

/** Returns the selected service's index, and asks the agent for it if its row is not fetched. */
function locateSelection() {
  if (!list.total || !view.service || serviceMistake()) return undefined;
  return selectedIndex() ?? needServices({ most: 0, locate: view.service }).data?.position ?? undefined;
}

/** Fills `list` with the services from an index on, and returns the answers that have them. */
function readServices(start) {
  const firsts = new Set([start, start + RENDERED_ROWS - 1].map((index) => index - (index % FETCHED_ROWS)));
  list.rows.clear();
  return [...firsts].map((first) => {
    const answer = needServices({ first, most: FETCHED_ROWS });
    if (!answer.data) return answer;
    list.total = answer.data.total;
    list.isEmpty = !answer.data.total;
    list.affected = answer.data.affected;
    answer.data.items.forEach((service, number) => list.rows.set(first + number, service));
    return answer;
  });
}

/** Turns a position, or the lack of a selection, into a name, which later changes cannot move. */
function resolveSelection() {
  if (list.rows.has(list.target)) {
    adjustView({ service: nameOf(list.rows.get(list.target)) });
    list.target = null;
  } else if (!view.service && list.rows.size) {
    const names = [...list.rows.values()].map(nameOf);
    adjustView({ service: names.find((name) => name === view.search.trim().toLowerCase()) ?? names[0] });
  } else if (!view.service && view.explain && list.isEmpty) {
    adjustView({ explain: "" }); // Enter came before the result
  }
}

/**
 * Scrolls the list, but not the page, to a newly selected row. Scrolling renders other rows, whose
 * heights move it again, so this continues until it is in view and the rows around it `areSettled`.
 */
function revealSelection(row, areSettled) {
  if (list.revealed === view.service) return;
  const box = $("services");
  if (!row) {
    const index = locateSelection();
    if (index !== undefined) box.scrollTop = offsetOf(index); // the row is then fetched and rendered
    return;
  }
  const outer = box.getBoundingClientRect(), inner = row.getBoundingClientRect(), before = box.scrollTop;
  box.scrollTop += Math.min(inner.top - outer.top, Math.max(0, inner.bottom - outer.bottom));
  if (areSettled && Math.abs(box.scrollTop - before) < 1) list.revealed = view.service;
}

function countText(answer) {
  if (isStandby()) return "Only the leader knows the services.";
  if (!answer.data) return answer.error ? `Could not list the services: ${answer.error}` : "Loading …";
  return `${plural(list.total, view.affected ? "affected service" : "service")}${view.search ? " found" : ""}`;
}

function showServices() {
  const box = $("services"), filter = JSON.stringify([view.search, view.affected, isLeading()]);
  if (filter !== list.filter) {
    Object.assign(list, { filter, total: 0, heights: new Map(), isEmpty: false, target: null, revealed: "" });
    box.scrollTop = 0;
  }
  const start = firstRendered();
  const shown = readServices(start);
  resolveSelection();
  renderRows(start);
  const row = $(`service-${selectedIndex()}`);
  revealSelection(row, start === firstRendered() && shown.every((answer) => answer.data || answer.error));
  box.setAttribute("aria-activedescendant", row?.id ?? "");
  if ($("search").value !== view.search) $("search").value = view.search;
  $("affected").checked = Boolean(view.affected);
  put($("found"), countText(shown[0]));
  put($("list-affected"), `List ${plural(list.affected, "affected service")}`);
  $("list-affected").hidden = !list.affected || !isLeading() || isOutdated();
  showAge($("service-list"), shown);
}

function selectIndex(index) {
  if (!list.total) return;
  list.target = Math.max(0, Math.min(index, list.total - 1));
  if (!$(`service-${list.target}`)) $("services").scrollTop = offsetOf(list.target);
}

/** Opens the selected service's panel. During a search, that waits for the search's result. */
function explainSelected() {
  if (view.service || !list.isEmpty) visit({ explain: localCluster(), cluster: "" });
}

function pressedInList(event) {
  const box = $("services"), page = Math.floor(box.clientHeight / ROW_HEIGHT);
  const moves = { ArrowDown: 1, ArrowUp: -1, PageDown: page, PageUp: -page };
  const from = list.target ?? selectedIndex();
  if (event.key in moves) selectIndex(from === undefined ? firstVisible() : from + moves[event.key]);
  else if (event.key === "Enter") explainSelected();
  else if (event.currentTarget === box && event.key === "Home") selectIndex(0);
  else if (event.currentTarget === box && event.key === "End") selectIndex(list.total);
  else return;
  event.preventDefault();
}

function clickedInList(event) {
  const name = event.target.closest("[role=option]")?.dataset.name;
  if (!name) return;
  list.target = null;
  visit({ service: name });
  const isBelowTraffic = $("service-list").offsetTop > $("traffic").offsetTop;
  if (isBelowTraffic) $("traffic").scrollIntoView();
}

function searched() {
  const change = view.search ? adjustView : visit; // Back returns to before the search
  change({ search: $("search").value, service: "", explain: "" });
}

function listAffected() {
  visit({ affected: "1", search: "", service: "" });
  $("service-list").scrollIntoView({ block: "nearest" });
}
