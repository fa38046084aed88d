// Scripted servers that stand in for nodes and proxies.
'use strict';

const { execFileSync } = require('node:child_process');
const { subscribe, unsubscribe } = require('node:diagnostics_channel');
const { once } = require('node:events');
const http = require('node:http');
const https = require('node:https');
const { Client } = require('starling-db');
const { until, useClock } = require('./clock.js');

const CLUSTER_TIME = Date.UTC(2040, 0);
const UNKNOWN = { name: 'OutcomeUnknownError', outcome: 'unknown' };

const ok = (json = {}) => (response) => response.end(JSON.stringify(json));
const problem = (status, reason, more) => (response) => response
  .writeHead(status, { 'content-type': 'application/problem+json' })
  .end(JSON.stringify({ status, reason, detail: reason, outcome: 'rejected', ...more }));
const value = (response) => response.writeHead(200, { 'starling-context': 'c', 'starling-version': 'v' }).end('1');
/** The response to a read with format=json. Null is a tombstone. */
const item = (conflict, ...values) => ok({
  partition_key: 'k', sort_key: '', context: 'c', conflict,
  versions: values.map((text) => (text === null ? { tombstone: true } : { value: text })),
});
const drop = (response) => response.destroy();
const cut = (response) => response.writeHead(200, { 'content-length': 9 }).write('{', () => response.destroy());
const badGateway = (response) => response.writeHead(502).end('<html>');
const grantOnly = (ms) => (response) =>
  response.req.method === 'POST' && ok({ token: '1', valid_for_ms: ms })(response);
const members = (...nodes) => ok({
  cluster_id: 'id', time_ms: CLUSTER_TIME, datacenter: '',
  nodes: nodes.map((node) => ({ alive: true, datacenter: '', ...node })),
});

/** Returns a new key and certificate. */
function selfSigned(name) {
  const command = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout -';
  const names = `-subj /O=${name} -addext subjectAltName=${name}`;
  return execFileSync('openssl', `${command} ${names}`.split(' '), { stdio: 'pipe' });
}

/** Starts a server, and returns its address. */
async function listen(t, handler, pem) {
  const server = pem ? https.createServer({ key: pem, cert: pem }, handler) : http.createServer(handler);
  server.keepAliveTimeout = 0;
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  return `127.0.0.1:${server.address().port}`;
}

function connect(t, origin, options) {
  const db = new Client(origin, { timeout: 60_000, ...options });
  t.after(() => db.close());
  return db;
}

/** Answers each request with the next step. The last step repeats. */
async function serve(t, ...steps) {
  const advance = useClock(t);
  const requests = [];
  const address = await listen(t, async (request, response) => {
    const url = new URL(request.url, origin);
    if (url.pathname === '/v1/cluster') return members({ address })(response);
    const body = String(Buffer.concat(await request.toArray()));
    requests.push({ ...request.headers, ...Object.fromEntries(url.searchParams), body, socket: request.socket });
    (steps.length > 1 ? steps.shift() : steps[0])(response);
  });
  const origin = `http://${address}`;
  const db = connect(t, origin);
  const sent = (name) => requests.map((request) => request[name]);
  return { db, origin, sent, advance, bucket: db.bucket('b', { codec: 'json' }) };
}

/**
 * Starts addresses that hold each request until the test answers it, and a client that knows them.
 * With `proxy`, discovery returns none of them.
 */
async function serveByHand(t, { count = 1, proxy = false, ...options } = {}) {
  const advance = useClock(t);
  const [requests, probes, attempts, addresses, frozen] = [[], [], [], [], new Set()];
  for (let node = 0; node < count; node++) {
    addresses.push(await listen(t, async (request, response) => {
      const url = new URL(request.url, 'http://node');
      if (url.pathname === '/v1/cluster') {
        probes.push(node);
        return frozen.has(node) || members(...addresses.map((address) => ({ address })))(response);
      }
      const { method, headers, socket } = request;
      const body = await request.toArray().then((chunks) => String(Buffer.concat(chunks)), () => undefined);
      const query = Object.fromEntries(url.searchParams);
      const answer = (step) => step(response);
      requests.push({ node, method, path: url.pathname, query, headers, body, socket, answer });
    }));
  }
  const onAttempt = (attempt) => {
    if (attempt.operation === 'discover') return undefined;
    attempts.push(attempt);
    return (end) => { attempt.end = end; };
  };
  const origins = addresses.map((address) => `http://${address}`);
  const db = connect(t, origins, { discover: !proxy, onAttempt, ...options });
  let taken = 0;
  const next = async () => {
    await until(() => requests.length > taken);
    return requests[taken++];
  };
  /** Lets the client fall silent for `ms`, and returns the request that it then sends. */
  const hedge = (ms = 1010) => advance(ms).then(next);
  const bucket = db.bucket('b', { codec: 'json' });
  return { db, bucket, advance, next, hedge, requests, probes, attempts, frozen, origins };
}

/** Collects the messages of the diagnostics channel. */
function diagnostics(t) {
  const messages = [];
  const listener = (message) => messages.push(message);
  subscribe('starling-db', listener);
  t.after(() => unsubscribe('starling-db', listener));
  return messages;
}

/** Returns a call's result or its error. */
const caught = (call) => call.catch((error) => error);

module.exports = {
  badGateway, caught, CLUSTER_TIME, connect, cut, diagnostics, drop, grantOnly, item, listen, members, ok, problem,
  selfSigned, serve, serveByHand, UNKNOWN, value,
};
