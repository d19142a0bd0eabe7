// Serves the list type of one library. Usage: node worker.js LIBRARY PACKAGE_DIRECTORY
// Each input line is [command, ...arguments], and each reply has a result or an error.
"use strict";

const v8 = require("v8");

const [name, directory] = process.argv.slice(2);
const text = (data) => Buffer.from(data).toString("base64");
const bytes = (data) => new Uint8Array(Buffer.from(data, "base64"));
console.log = console.error; // Standard output carries only replies.

// A state is one merged update, as a server stores it.
function yjs(Y) {
  function load(state) {
    const doc = new Y.Doc();
    Y.applyUpdate(doc, bytes(state));
    return doc;
  }
  function edit(state, replica, change) {
    const doc = load(state);
    let message = null;
    doc.clientID = replica.charCodeAt(0);
    doc.on("update", (update) => (message = text(update)));
    change(doc.getText("text"));
    return message;
  }
  return {
    create: () => text(Y.encodeStateAsUpdate(new Y.Doc())),
    view: (state) => load(state).getText("text").toString(),
    insert: (state, replica, at, value) =>
      edit(state, replica, (list) => list.insert(Math.min(at, list.length), value)),
    delete: (state, replica, at) => edit(state, replica, (list) => at < list.length && list.delete(at, 1)),
    join: (a, b) => text(Y.mergeUpdates([bytes(a), bytes(b)])),
    summary: (state) => text(Y.encodeStateVectorFromUpdate(bytes(state))),
    delta: (state, summary) => text(Y.diffUpdate(bytes(state), bytes(summary))),
  };
}

// A state is a serialized RGA, and so is a delta.
function deltaCrdts(library) {
  const rga = library.type("rga");
  const dump = (state) => text(v8.serialize(state));
  const load = (state) => v8.deserialize(Buffer.from(state, "base64"));
  const view = (state) => rga.value(load(state)).join("");
  return {
    create: () => dump(rga.initial()),
    view,
    insert(state, replica, at, value, time) {
      Date.now = () => time; // Version 0.7.1 reads the clock, and each replica has its own.
      return dump(rga.mutators.insertAt(replica, load(state), Math.min(at, view(state).length), value));
    },
    delete: (state, replica, at) =>
      at < view(state).length ? dump(rga.mutators.removeAt(replica, load(state), at)) : null,
    join: (a, b) => dump(rga.join(load(a), load(b))),
  };
}

// A state is the handle of a document.
function automerge(A) {
  const base = A.changeset(A.init("base"), (root) => (root.list = []));
  const starts = {}; // Documents are immutable.
  const docs = new Map();
  let last = 0;
  function edit(handle, change) {
    const before = docs.get(handle);
    const after = A.changeset(before, (root) => change(root.list, before.list.length));
    docs.set(handle, after);
    return JSON.stringify(A.getDeltasAfter(after, A.getVClock(before)));
  }
  return {
    create(replica) {
      docs.set(++last, (starts[replica] ??= A.merge(A.init(replica), base)));
      return last;
    },
    free: (handle) => docs.delete(handle),
    view: (handle) => [...docs.get(handle).list].join(""),
    insert: (handle, _, at, value) => edit(handle, (list, size) => list.splice(Math.min(at, size), 0, value)),
    delete: (handle, _, at) => edit(handle, (list, size) => at < size && list.splice(at, 1)),
    apply: (handle, changes) => void docs.set(handle, A.applyDeltas(docs.get(handle), JSON.parse(changes))),
  };
}

const adapter = { yjs, automerge, "delta-crdts": deltaCrdts }[name](require(directory));

require("readline")
  .createInterface({ input: process.stdin })
  .on("line", (line) => {
    const [command, ...values] = JSON.parse(line);
    let reply;
    try {
      reply = { result: adapter[command](...values) };
    } catch (error) {
      reply = { error: String(error) };
    }
    process.stdout.write(JSON.stringify(reply) + "\n");
  });
