// Names with several IP addresses. The resolver is scripted. Only Linux has all the loopback addresses.
'use strict';

const assert = require('node:assert/strict');
const dns = require('node:dns');
const { once } = require('node:events');
const http = require('node:http');
const https = require('node:https');
const net = require('node:net');
const { describe, test } = require('node:test');
const { Worker } = require('node:worker_threads');
const { until, useClock } = require('./clock.js');
const { connect, diagnostics, listen, members, ok, problem, selfSigned, value } = require('./server.js');

const NOT_READY = problem(503, 'NOT_READY');
const hang = () => {};

/** Starts a node for each certificate, or plaintext if it is undefined. All have one port, and the name db.test. */
async function serveName(t, pems) {
  const name = { nodes: [], port: 0 };
  for (const [i, pem] of pems.entries()) {
    const node = { ip: `127.0.0.${21 + i}`, requests: [], discoveries: 0, discovery: members(), answer: ok() };
    const handler = (request, response) => {
      const isDiscovery = request.url.startsWith('/v1/cluster');
      if (isDiscovery) node.discoveries++;
      else node.requests.push(request);
      (isDiscovery ? node.discovery : node.answer)(response);
    };
    const server = pem ? https.createServer({ key: pem, cert: pem }, handler) : http.createServer(handler);
    await once(server.listen(name.port, node.ip), 'listening');
    t.after(() => server.close().closeAllConnections());
    name.port = server.address().port;
    name.nodes.push(node);
  }
  name.ips = name.nodes.map(({ ip }) => ip);
  name.host = `db.test:${name.port}`;
  name.counts = () => name.nodes.map(({ requests }) => requests.length);
  const { lookup } = dns;
  t.mock.method(dns, 'lookup', (host, options, callback) => {
    if (host !== 'db.test') return lookup(host, options, callback);
    return setImmediate(callback, null, name.ips.map((address) => ({ address, family: net.isIP(address) })));
  });
  return name;
}

/** Starts a listener that never accepts, and fills its backlog. The kernel then drops the packets of newcomers. */
async function dropPackets(t, ip, port) {
  const worker = new Worker(`
    require('node:net').createServer().listen({ host: '${ip}', port: ${port}, backlog: 1 }, () => {
      require('node:worker_threads').parentPort.postMessage('listening');
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
    });`, { eval: true });
  await once(worker, 'message');
  const sockets = [1, 2].map(() => net.connect(port, ip));
  await Promise.all(sockets.map((socket) => once(socket, 'connect')));
  t.after(() => {
    for (const socket of sockets) socket.destroy();
    return worker.terminate();
  });
}

describe('a name with several addresses', { skip: process.platform !== 'linux' }, () => {
  for (const discover of [false, true]) {
    test(`a frozen address costs only the first call, with discover ${discover}`, async (t) => {
      const advance = useClock(t);
      const { nodes: [frozen, second], host, counts } = await serveName(t, Array(2));
      frozen.discovery = frozen.answer = hang;
      const db = connect(t, `http://${host}`, { discover });
      const first = db.bucket('b').set('k', '');
      await until(() => frozen.discoveries);
      await advance(1010);
      await until(() => frozen.discoveries + second.discoveries > 1);
      assert.equal(second.discoveries, 1);
      await first;
      await db.dropBucket('b');
      await db.bucket('b').set('k', '');
      assert.deepEqual(counts(), [0, 3]);
      assert.equal(second.requests[0].headers.host, host);
    });
  }

  for (const reason of ['NOT_READY', 'QUORUM_UNAVAILABLE']) {
    test(`each address gets one attempt after ${reason}, although the resolver shuffles`, async (t) => {
      useClock(t);
      const name = await serveName(t, Array(5));
      for (const node of name.nodes.slice(0, 4)) {
        node.answer = (response) => {
          name.ips.unshift(name.ips.pop());
          problem(503, reason)(response);
        };
      }
      const bucket = connect(t, `http://${name.host}`, { discover: false }).bucket('b');
      for (let i = 0; i < 3; i++) await bucket.set('k', '');
      assert.deepEqual(name.counts(), [1, 1, 1, 1, 3]);
    });
  }

  test('an advertised name', async (t) => {
    useClock(t);
    const { nodes, host, counts } = await serveName(t, Array(2));
    const discovery = members({ address: host });
    for (const node of nodes) node.discovery = discovery;
    nodes[0].answer = NOT_READY;
    const seed = await listen(t, ({ method }, response) => (method === 'GET' ? discovery : NOT_READY)(response));
    await connect(t, `http://${seed}`).bucket('b').set('k', '');
    assert.deepEqual(counts(), [1, 1]);
    assert.equal(nodes[1].requests[0].headers['starling-attempt'], 'first');
  });

  test('the certificate must have the name', async (t) => {
    useClock(t);
    const ca = ['IP:127.0.0.21', 'DNS:db.test'].map(selfSigned);
    const { nodes, host, counts } = await serveName(t, ca);
    await connect(t, `https://${host}`, { tls: { ca } }).bucket('b').set('k', '');
    assert.deepEqual(counts(), [0, 1]);
    assert.equal(nodes[1].requests[0].socket.servername, 'db.test');
  });

  test('addresses that refuse cost no attempt', async (t) => {
    useClock(t);
    const [name, attempts] = [await serveName(t, Array(1)), []];
    name.ips.unshift('::1', '127.0.0.20');
    await connect(t, `http://${name.host}`, { onAttempt: ({ attempt }) => { attempts.push(attempt); } })
      .bucket('b').set('k', '');
    assert.deepEqual(attempts, [1, 1]);
  });

  test('an address that drops packets delays only one connection', async (t) => {
    useClock(t);
    const [name, messages] = [await serveName(t, Array(1)), diagnostics(t)];
    await dropPackets(t, '127.0.0.20', name.port);
    name.ips.unshift('127.0.0.20');
    name.nodes[0].answer = (response) => value(response.setHeader('connection', 'close'));
    const bucket = connect(t, `http://${name.host}`, { discover: false }).bucket('b');
    await bucket.get('k');
    assert.deepEqual(messages[0],
      { event: 'address-failed', address: `http://${name.host}`, ip: '127.0.0.20', reason: 'SILENT' });
    const tried = [];
    const { emit } = net.Socket.prototype;
    t.mock.method(net.Socket.prototype, 'emit', function record(event, ...args) {
      if (event === 'connectionAttempt') tried.push(args[0]);
      return emit.call(this, event, ...args);
    });
    await bucket.get('k');
    assert.deepEqual(tried, ['127.0.0.21']);
  });

  test('the addresses change', async (t) => {
    useClock(t);
    const name = await serveName(t, Array(5));
    const ips = name.ips;
    name.ips = ips.slice(0, 3);
    const bucket = connect(t, `http://${name.host}`, { discover: false }).bucket('b');
    await bucket.set('k', '');
    for (const node of name.nodes.slice(0, 4)) node.answer = NOT_READY;
    name.ips = ips.slice(3);
    await bucket.set('k', '');
    assert.deepEqual(name.counts().filter((_, i) => i !== 3), [2, 0, 0, 1]);
  });
});
