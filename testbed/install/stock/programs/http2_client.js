// The HTTP/2 client of Node.js, with the arguments, behaviour and output of clients.py.
"use strict";

const http2 = require("node:http2");

const INTERVAL_MS = 200;
const TIMEOUT_MS = 900;
const PING_MS = 5000;
const [host, settings] = process.argv.slice(2);
let session;

// Node.js has no setting for this: the application pings, and gives up without an answer.
function keepAlive(watched) {
  let answered = true;
  const timer = setInterval(() => {
    if (!answered || watched.destroyed) {
      clearInterval(timer);
      watched.destroy();
      return;
    }
    answered = false;
    watched.ping((error) => (answered = !error));
  }, PING_MS);
}

function connect() {
  session = http2.connect(`http://${host}:8081`);
  session.on("error", () => {}); // the request in flight reports it
  if (settings === "tuned") keepAlive(session);
}

function request() {
  if (!session || session.closed || session.destroyed) connect();
  const stream = session.request({ ":path": "/" });
  let body = "";
  const timer = setTimeout(() => {
    finish("- timeout");
    stream.close(http2.constants.NGHTTP2_CANCEL);
  }, TIMEOUT_MS);
  const closed = () => finish(body || "- closed");

  function finish(result) {
    clearTimeout(timer);
    stream.off("close", closed);
    console.log(`${(Number(process.hrtime.bigint()) / 1e9).toFixed(3)} http2 ${result}`);
    setTimeout(request, INTERVAL_MS);
  }

  let status;
  stream.on("response", (headers) => (status = headers[":status"]));
  stream.on("data", (chunk) => (body += status === 200 ? chunk : ""));
  stream.on("error", () => {}); // "close" follows
  stream.on("close", closed);
}

process.stdin.on("end", () => process.exit()).resume();
request();
