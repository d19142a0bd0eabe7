// Builds and updates elements. Text from the API or the address becomes text nodes, never markup.
"use strict";

const $ = (id) => document.getElementById(id);

function make(name, properties = {}, ...children) {
  const element = document.createElement(name);
  for (const [key, value] of Object.entries(properties)) {
    if (key in element) element[key] = value;
    else element.setAttribute(key, value);
  }
  element.append(...children.filter(Boolean));
  return element;
}

const paragraph = (text, className = "") => make("p", { className }, text);

function draw(parent, name, attributes, text) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  if (text !== undefined) element.textContent = text;
  parent.append(element);
  return element;
}

function put(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/**
 * Makes a parent's children equal to the wanted ones. It reuses those with the same tag, id and
 * data-key, so that an update keeps the focus, the selected text and the unfolded details.
 */
function patch(parent, wanted) {
  const keyOf = (node) => [node.nodeName, node.id, node.dataset?.key].join();
  const spare = new Map();
  for (const node of parent.childNodes) {
    if (!spare.has(keyOf(node))) spare.set(keyOf(node), []);
    spare.get(keyOf(node)).push(node);
  }
  const children = wanted.filter(Boolean).map((node) => {
    const existing = spare.get(keyOf(node))?.shift();
    return existing ? update(existing, node) : node;
  });
  for (const node of [...spare.values()].flat()) node.remove();
  children.forEach((node, number) => {
    if (parent.childNodes[number] !== node) parent.insertBefore(node, parent.childNodes[number] ?? null);
  });
}

function update(existing, wanted) {
  if (existing.isEqualNode(wanted)) return existing;
  if (existing.nodeType === Node.TEXT_NODE) return Object.assign(existing, { data: wanted.data });
  for (const name of new Set([...existing.getAttributeNames(), ...wanted.getAttributeNames()])) {
    if (name === "open") continue; // the reader folds and unfolds
    if (wanted.hasAttribute(name)) existing.setAttribute(name, wanted.getAttribute(name));
    else existing.removeAttribute(name);
  }
  patch(existing, [...wanted.childNodes]);
  return existing;
}

/** Gives a select these [value, label] options, and chooses one. */
function offer(select, options, chosen) {
  patch(select, options.map(([value, label]) => make("option", { value }, label)));
  if (select.value !== chosen) select.value = chosen;
}
