// Builds and updates elements. Text from the API or the address becomes text nodes, never markup.
"use strict";

const $ = (id) => document.getElementById(id);

// A backtick that has a space on the wrong side is no delimiter, as in a user's reason for a drain.
const CODE = /(?<![^\s(])`([^`\s](?:[^`]*[^`\s])?)`/;

/** Returns the nodes of a text, with the parts between backticks as code. */
function prose(text) {
  const asNode = (part, number) => (number % 2 ? Object.assign(document.createElement("code"), { textContent: part }) : new Text(part));
  return text.split(CODE).map(asNode).filter((node) => node.textContent);
}

function make(name, properties = {}, ...children) {
  const element = document.createElement(name);
  for (const [key, value] of Object.entries(properties)) {
    if (key in element) element[key] = value;
    else element.setAttribute(key, value);
  }
  element.append(...children.filter(Boolean).flatMap((child) => (typeof child === "string" ? prose(child) : child)));
  return element;
}

const paragraph = (text, className = "") => make("p", { className }, text);

/** Returns the first few elements, and folds the rest under their count. */
function folded(elements, shown, noun) {
  const rest = elements.slice(shown);
  if (!rest.length) return elements;
  return [...elements.slice(0, shown), make("details", {}, make("summary", {}, plural(rest.length, noun)), ...rest)];
}

function draw(parent, name, attributes, text) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  if (text !== undefined) element.textContent = text;
  parent.append(element);
  return element;
}

function put(element, text) {
  if (element.textContent !== text) patch(element, element instanceof SVGElement ? [new Text(text)] : prose(text));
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
