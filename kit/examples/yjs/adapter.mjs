// Tests Yjs's text: npm install && crdt-test -- node adapter.mjs [--rich]
import { createInterface } from "node:readline";
import * as Y from "yjs";

console.log = console.error; // Standard output carries only replies.
const replicas = new Map();
const rich = process.argv.includes("--rich"); // Compares formatting too, which no meaning specifies.

// An operation returns false to be skipped, and must not have changed anything by then.
const operations = {
  insert: (text, index, letter) => text.insert(Math.min(index, text.length), letter),
  delete: (text, index) => index < text.length && text.delete(index, 1),
  format: (text, index, length, bold) =>
    index + length <= text.length && text.format(index, length, { bold: bold || null }),
};

function state(id) {
  const { doc, unsent } = replicas.get(id);
  const text = doc.getText();
  return { view: rich ? text.toDelta() : text.toString(), messages: unsent.splice(0) };
}

const commands = {
  describe: () => ({
    protocol: 1,
    name: "Y.Text",
    operations: { insert: ["index", "letter"], delete: ["index"], format: ["index", [1, 2, 3], "flag"] },
    commands: ["receive"],
    meaning: rich ? null : "sequence",
  }),
  new({ id, replica }) {
    const doc = new Y.Doc();
    const unsent = [];
    doc.clientID = replica.charCodeAt(0); // A random ID would not replay.
    doc.getText();
    doc.on("update", (update, origin) => origin === "peer" || unsent.push(update.toBase64()));
    replicas.set(id, { doc, unsent });
    return state(id);
  },
  do({ id, operation, arguments: values }) {
    const text = replicas.get(id).doc.getText();
    return operations[operation](text, ...values) === false ? { skip: true } : state(id);
  },
  receive({ id, message }) {
    Y.applyUpdate(replicas.get(id).doc, Uint8Array.fromBase64(message), "peer");
    return state(id);
  },
  free({ id }) {
    replicas.delete(id);
    return {};
  },
};

for await (const line of createInterface({ input: process.stdin })) {
  const request = JSON.parse(line);
  let reply;
  try {
    reply = commands[request.command](request);
  } catch (error) {
    reply = { error: error?.stack ?? String(error) };
  }
  process.stdout.write(JSON.stringify({ seq: request.seq, ...reply }) + "\n");
}
