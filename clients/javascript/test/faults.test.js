// Exact sequences of faults, from a scripted server. The conformance scenarios use real nodes.
'use strict';

const assert = require('node:assert/strict');
const { execFile } = require('node:child_process');
const { getEventListeners, once } = require('node:events');
const test = require('node:test');
const { promisify } = require('node:util');
const { useClock } = require('./clock.js');
const {
  badGateway, CLUSTER_TIME, connect, cut, drop, grantOnly, item, listen, members, ok, problem, selfSigned, serve,
  UNKNOWN, value,
} = require('./server.js');

/** To a process, a suspend is a jump of the wall clock alone. `useClock` restores it. */
function suspend(ms) {
  const { now } = Date;
  Date.now = () => now() + ms;
}

test('retries keep one ID from the cluster clock, and are flagged after an unknown outcome', async (t) => {
  const { bucket, sent } = await serve(t, problem(429, 'OVERLOADED'), drop, problem(503, 'NOT_READY'), ok());
  await bucket.set('k', 1);
  assert.deepEqual(sent('starling-attempt'), ['first', 'first', 'retry', 'retry']);
  const [id, ...others] = new Set(sent('idempotency-key'));
  assert.deepEqual(others, []);
  assert.ok(parseInt(id.replace('-', '').slice(0, 12), 16) >= CLUSTER_TIME);
});

test('a refused ID is replaced only if no attempt can have been applied', async (t) => {
  const tooOld = problem(409, 'REQUEST_TOO_OLD');
  const { bucket, sent } = await serve(t, tooOld, drop, tooOld);
  await assert.rejects(bucket.set('k', 1), UNKNOWN);
  const [first, second, ...rest] = sent('idempotency-key');
  assert.notEqual(first, second);
  assert.deepEqual(rest, [second]);
});

for (const fault of [drop, cut, badGateway]) {
  test(`a rejection after ${fault.name} leaves the outcome unknown`, async (t) => {
    const { bucket } = await serve(t, fault, problem(403, 'FORBIDDEN'));
    await assert.rejects(bucket.set('k', 1), UNKNOWN);
    await assert.rejects(bucket.set('k', 1), { name: 'PermissionError', outcome: 'rejected' });
  });
}

for (const reason of ['PRECONDITION_FAILED', 'STALE_TOKEN']) {
  test(`${reason} settles an unknown outcome`, async (t) => {
    const { bucket } = await serve(t, drop, problem(412, reason));
    await assert.rejects(bucket.set('k', 1, { ifAbsent: true, fence: '1' }), { reason, outcome: 'rejected' });
  });
}

test('calls fall back to the seed while no advertised address has answered', async (t) => {
  useClock(t);
  const wasted = [];
  const silent = ({ method }, response) => {
    if (method !== 'GET') wasted.push(method);
    drop(response);
  };
  const nodes = await Promise.all([1, 2, 3].map(async () => ({ address: await listen(t, silent) })));
  const db = connect(t, `http://${await listen(t, (_, response) => members(...nodes)(response))}`);
  await db.dropBucket('b');
  await db.createBucket('b');
  assert.deepEqual(wasted, ['PUT']);
});

test('a token reaches a node only while it has the advertised name', async (t) => {
  useClock(t);
  const ca = ['IP:127.0.0.1', 'DNS:a.test'].map(selfSigned);
  const tokens = new Set();
  const node = { tls_name: 'b.test' };
  node.address = await listen(t, ({ headers }, response) => {
    tokens.add(headers.authorization);
    members(node)(response);
  }, ca[1]);
  const refuse = problem(421, 'FORBIDDEN');
  const seed = await listen(t, ({ method }, response) => (method === 'GET' ? members(node) : refuse)(response), ca[0]);
  const bucket = connect(t, `https://${seed}`, { token: 'secret', tls: { ca } }).bucket('b');
  await assert.rejects(bucket.set('k', ''));
  assert.equal(tokens.size, 0);
  node.tls_name = 'a.test';
  suspend(60_000); // forces discovery
  await bucket.set('k', '');
  assert.deepEqual([...tokens], ['Bearer secret']);
});

test('an aborted write is unknown only if it was sent', async (t) => {
  const controller = new AbortController();
  const { signal } = controller;
  const { bucket, sent } = await serve(t, () => controller.abort());
  await assert.rejects(bucket.set('k', 1, { signal }), UNKNOWN);
  await assert.rejects(bucket.set('k', 1, { signal }), { name: 'AbortError', outcome: 'rejected' });
  assert.equal(sent('body').length, 1);
});

test('update starts over after a conflict, but not after an unknown outcome', async (t) => {
  const conflict = problem(412, 'PRECONDITION_FAILED');
  const read = item('linearizable', '1');
  const { bucket } = await serve(t, read, conflict, read, drop, conflict, read, drop, problem(403, 'FORBIDDEN'));
  let calls = 0;
  await assert.rejects(bucket.update('k', () => ++calls), UNKNOWN);
  assert.equal(calls, 3);
});

test('dropBucket uses a new connection, and is never repeated', async (t) => {
  const { db, bucket, sent } = await serve(t, value, drop);
  await bucket.get('k');
  await assert.rejects(db.dropBucket('b'), UNKNOWN);
  assert.equal(sent('socket').length, 2);
  assert.notEqual(...sent('socket'));
});

test('a stale connection is replaced', async (t) => {
  const { bucket, sent } = await serve(t, value);
  await bucket.get('k');
  sent('socket')[0].destroy();
  assert.equal((await bucket.get('k')).value, 1);
});

test('a batch resends only the items that may succeed', async (t) => {
  const results = [
    { written: {} },
    { error: { status: 504, reason: 'OUTCOME_UNKNOWN', outcome: 'unknown' } },
    { error: { status: 403, reason: 'FORBIDDEN', outcome: 'rejected' } },
  ];
  const { bucket, sent } = await serve(t, ok({ results }), problem(403, 'FORBIDDEN'));
  const error = await bucket.setMany([['a', 1], ['b', 2], ['c', 3], ['a', 4]]).catch((caught) => caught);
  assert.deepEqual(error.results.map(({ reason }) => reason?.outcome), [undefined, 'unknown', 'rejected', undefined]);
  const [first, second] = sent('body').map((body) => JSON.parse(body).items);
  assert.deepEqual(second, [first[1]]);
  assert.deepEqual(sent('starling-attempt'), ['first', 'retry']);
});

test('a rejected increment is withdrawn from the running total', async (t) => {
  const { bucket, sent } = await serve(t, drop, ok(), problem(507, 'BUCKET_QUOTA'), ok());
  await bucket.counter('c').add(1);
  await assert.rejects(bucket.counter('c').add(10), { name: 'QuotaError', outcome: 'rejected' });
  await bucket.counter('c').add(100);
  assert.deepEqual(sent('total'), ['1', '1', '11', '101']);
  assert.deepEqual(sent('sequence'), ['1', '1', '2', '3']);
});

test('only the first writer of a counter is short-lived', async (t) => {
  const { bucket, sent } = await serve(t, ok());
  await bucket.counter('c').add(2n ** 63n - 1n);
  await bucket.counter('c').add(1); // the total would overflow
  const minutes = (id) => Math.round((parseInt(id.replace('-', '').slice(0, 12), 16) - CLUSTER_TIME) / 60_000);
  assert.deepEqual(sent('writer').map(minutes), [2, 9]);
});

test('increments of a full counter share a connection', async (t) => {
  const { bucket, sent } = await serve(t, problem(409, 'TOO_MANY_SIBLINGS'), ok());
  await bucket.counter('c').add(7);
  assert.deepEqual(sent('delta'), [undefined, '7']);
  assert.equal(new Set(sent('socket')).size, 1);
});

test('an increment with a malformed session never counts', async (t) => {
  const { db, bucket, sent } = await serve(t, ok());
  await assert.rejects(async () => bucket.counter('c').add(1, { session: db.session('token.\n') }), TypeError);
  await bucket.counter('c').add(10);
  assert.deepEqual(sent('total'), ['10']);
});

test('an uncertain increment is not sent again after a reset', async (t) => {
  const { bucket, sent } = await serve(t, drop, problem(403, 'FORBIDDEN'), ok());
  await assert.rejects(bucket.counter('c').add(1), UNKNOWN);
  await bucket.counter('c').reset();
  await bucket.counter('c').add(10);
  assert.equal(sent('total').at(-1), '10');
});

test('a lease expires during a suspend', async (t) => {
  const { db, advance } = await serve(t, grantOnly(3_600_000));
  const [polled, { signal }] = [await db.acquireLease('a'), await db.acquireLease('b')];
  suspend(3_600_000);
  assert.equal(polled.held, false);
  await advance(1000);
  assert.equal(signal.aborted, true);
});

test('a lease is lost while its renewal hangs', async (t) => {
  const { db, advance } = await serve(t, grantOnly(500));
  const work = ({ signal }) => Promise.all([once(signal, 'abort'), advance(300).then(() => advance(200))]);
  await assert.rejects(db.lease('l', work), { name: 'LeaseLostError' });
});

test('a feed resumes from its last complete event', async (t) => {
  const events = (response) => response.end(': keepalive\n\nid: one\n\nid: two\nevent: checkpoint\n');
  const { bucket, sent } = await serve(t, drop, events, problem(410, 'WATCH_TOO_OLD'));
  const feed = bucket.watch();
  assert.deepEqual((await feed.next()).value, { type: 'checkpoint', checkpoint: 'one' });
  await assert.rejects(feed.next(), { name: 'WatchTooOldError' });
  const [start, ...later] = sent('since');
  assert.deepEqual(later, [start, 'one']);
});

test('a feed can start just after its bucket was recreated', async (t) => {
  const { bucket, sent } = await serve(t, problem(410, 'WATCH_TOO_OLD'), (response) => response.end('id: one\n\n'));
  assert.equal((await bucket.watch().next()).value.checkpoint, 'one');
  assert.ok(sent('since')[1] > sent('since')[0]);
});

test('many calls share bounded connections and one abort listener', async (t) => {
  const { bucket, sent } = await serve(t, value);
  const { signal } = new AbortController();
  const calls = Array.from({ length: 500 }, () => bucket.get('k', { signal }));
  assert.equal(getEventListeners(signal, 'abort').length, 1);
  await Promise.all(calls);
  assert.equal(getEventListeners(signal, 'abort').length, 0);
  assert.ok(new Set(sent('socket')).size <= 128);
});

test('a process exits without closing its client', async (t) => {
  const endless = (response) => response.write('id: one\n\n');
  // The process has a real clock, and may repeat a request on a slow machine.
  const { origin } = await serve(t, (response) => {
    const [, route] = /\/(items|watch|leases)/.exec(response.req.url);
    ({ items: value, watch: endless, leases: ok({ token: '1', valid_for_ms: 3_600_000 }) })[route](response);
  });
  const program = `
    import { Client } from ${JSON.stringify(require.resolve('starling-db'))};
    const db = new Client('${origin}', { timeout: 3_600_000 });
    await db.bucket('b').get('k');
    for await (const event of db.bucket('b').watch()) break;
    await db.lease('l', () => {});
    console.log(process.getActiveResourcesInfo().includes('Timeout'));`;
  const output = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', program], { timeout: 60e3 });
  assert.deepEqual(output, { stdout: 'false\n', stderr: '' });
});
