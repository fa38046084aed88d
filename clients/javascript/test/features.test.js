// How the library's methods use the HTTP API.
'use strict';

const assert = require('node:assert/strict');
const test = require('node:test');
const { until, useClock } = require('./clock.js');
const { connect, item, listen, ok, problem, serve, value } = require('./server.js');

const BUCKET = { conflict: 'siblings', n: 3, r: 'two', w: 'quorum', durability: 'sync', ttl: '168h0m0s' };
const missing = problem(404, 'UNKNOWN_BUCKET');
const siblings = (...values) => (response) => response
  .writeHead(300, { 'starling-context': 'c' }).end(JSON.stringify(values.map((text) => ({ value: text }))));
const events = (...list) => (response) =>
  response.end(list.map(([name, data]) => `event: ${name}\ndata: ${JSON.stringify(data)}\n\n`).join(''));

test('existOk only reads, and compares the named settings by meaning', async (t) => {
  const { db, sent } = await serve(t, ok(BUCKET));
  for (const settings of [
    {}, { r: 2 }, { r: '2' }, { w: 'QUORUM' }, { ttl: '7d' }, { ttl: '6.5d12h' }, { ttl: 604_800_000 }, { n: 3 },
    { maxBytes: 0 }, { strict: false }, { r: undefined },
  ]) await db.createBucket('b', { ...settings, existOk: true });
  for (const settings of [
    { conflict: 'lww' }, { r: 1 }, { w: 2 }, { ttl: 'none' }, { ttl: '7dx' }, { n: 5 }, { maxBytes: 1 },
    { strict: true }, { durability: 'memory' }, { datacenters: { a: 3 } },
  ]) {
    const message = new RegExp(`: ${Object.keys(settings)[0]} is`);
    await assert.rejects(db.createBucket('b', { ...settings, existOk: true }), { name: 'BucketExistsError', message });
  }
  assert.deepEqual(new Set(sent('body')), new Set(['']));
});

test('existOk compares the default conflict policy', async (t) => {
  const { db } = await serve(t, ok({ ...BUCKET, conflict: 'lww' }));
  await assert.rejects(db.createBucket('b', { existOk: true }), /conflict is "lww" instead of "siblings"/);
});

test('existOk compares again after it loses a race', async (t) => {
  const { db, sent } = await serve(t, missing, problem(409, 'BUCKET_EXISTS'), ok(BUCKET));
  await db.createBucket('b', { n: 3, existOk: true });
  assert.deepEqual(sent('body'), ['', '{"n":3}', '']);
});

test('siblings have a value only if their bytes are equal', async (t) => {
  const { bucket } = await serve(t, siblings('1', '1'), siblings('1', '1.0'));
  assert.equal((await bucket.get('k')).value, 1);
  const differing = await bucket.get('k');
  assert.throws(() => differing.value, { name: 'SiblingsError' });
});

test('update needs a merge function for any siblings, and passes it each value', async (t) => {
  const [equal, deleted] = [item('siblings', '1', '1'), item('siblings', '1', null)];
  const { bucket } = await serve(t, equal, equal, ok(), deleted, deleted, ok());
  for (const merged of [[1, 1], 1]) {
    await assert.rejects(bucket.update('k', assert.fail), { name: 'SiblingsError', outcome: 'rejected' });
    assert.deepEqual(await bucket.update('k', (all) => all, { merge: (all) => all }), merged);
  }
});

test('update asks a node of release 0.8 for the conflict policy', async (t) => {
  const read = item(undefined);
  const { db, bucket, sent } = await serve(t, read, ok(BUCKET), ok(), read, ok({ conflict: 'lww' }));
  const session = db.session();
  assert.equal(await bucket.update('k', (n = 0) => n + 1, { session }), 1);
  await assert.rejects(bucket.update('k', assert.fail, { session }),
    { name: 'InvalidArgumentError', outcome: 'rejected', message: /policy lww.*use set/ });
  assert.deepEqual(sent('starling-session'), ['new', undefined, 'new', 'new', undefined]);
});

test('a history starts again if it breaks, and its times read its values', async (t) => {
  const [time, at] = ['2040-01-01T00:00:00.123456Z', '2040-01-01T00:00:01Z'];
  const entry = ['entry', { change: 'written', time, at, versions: [{ value: '1' }], uncertain: false }];
  const notice = ['notice', { kind: 'gap', from: time, to: at, message: '' }];
  const past = (response) => response.writeHead(200, { 'starling-notices': 'gap, inexact' }).end('1');
  const { bucket, sent } = await serve(t, events(entry), events(entry, notice, ['end', { until: at }]), past);
  const { entries, notices } = await bucket.history('k', { since: time });
  assert.deepEqual(entries.map(({ kind, item }) => [kind, item.value]), [['written', 1]]);
  assert.equal(notices[0].kind, 'gap');
  assert.deepEqual((await bucket.get('k', { at: entries[0].time })).notices, ['gap', 'inexact']);
  assert.deepEqual([sent('since')[1], sent('timeout')[1]], [time, undefined]);
  assert.deepEqual(sent('at').slice(2), ['2040-01-01T00:00:01.000Z']);
});

test('a problem within a history fails the call', async (t) => {
  const { bucket } = await serve(t, events(['problem', { status: 403, reason: 'FORBIDDEN' }]));
  await assert.rejects(bucket.history('k'), { name: 'PermissionError' });
});

test('counts and range deletes add up their pages', async (t) => {
  const partial = (response) => response.writeHead(202).end('{"deleted":2,"spared":1,"next_page_token":"q"}');
  const { bucket, sent } = await serve(t, ok({ count: 2, next_page_token: 'p' }), ok({ count: 3, complete: true }),
    partial, ok({ deleted: 3, spared: 0 }), partial, problem(403, 'FORBIDDEN'));
  assert.equal(await bucket.count('k'), 5);
  assert.deepEqual(await bucket.deleteRange('k', { prefix: 'a' }), { deleted: 5, spared: 1 });
  await assert.rejects(bucket.setOf('k').clear(), { outcome: 'unknown' });
  assert.deepEqual(sent('page_token'), [undefined, 'p', undefined, 'q', undefined, 'q']);
  await assert.rejects(bucket.deleteRange('k', { from: 'a', to: undefined }), TypeError);
  await assert.rejects(bucket.mapOf('k').clear({ prefix: undefined }), TypeError);
});

test('waitChange polls until the item differs', async (t) => {
  const [unchanged, absent] = [(response) => response.writeHead(304).end(), problem(404, 'NOT_FOUND')];
  const { bucket, sent } = await serve(t, absent, value, unchanged, absent);
  const { version } = await bucket.waitChange('k', undefined);
  assert.equal((await bucket.waitChange('k', version)).exists, false);
  assert.deepEqual(sent('if-none-match'), [undefined, undefined, '"v"', '"v"']);
});

test('a drop names the nodes that it missed', async (t) => {
  const { db } = await serve(t, (response) => response.writeHead(204, { 'starling-missed-nodes': 'a, b' }).end());
  const missed = [];
  await db.dropBucket('b', { onMissedNodes: (names) => missed.push(names) });
  assert.deepEqual(missed, [['a', 'b']]);
});

test('putMany sends the context and TTL of each item, and refuses a repeated key', async (t) => {
  const { bucket, sent } = await serve(t, ok({ results: [{ written: {} }, { written: {} }] }));
  await bucket.putMany([['a', 1], ['b', 2, { context: 'c', ttl: 1000 }]]);
  const { items } = JSON.parse(sent('body')[0]);
  assert.deepEqual(items.map(({ context, ttl }) => [context, ttl]), [[undefined, undefined], ['c', '1000ms']]);
  assert.deepEqual(sent('siblings'), ['keep']);
  await assert.rejects(bucket.putMany([['a', 1], ['a', 2]]), TypeError);
});

/** Starts a node whose clock runs with the client's. It holds a discovery while `node.hold` is set. */
async function serveTime(t, step) {
  const advance = useClock(t);
  const node = { discoveries: 0, hold: false, lags: [] };
  const address = await listen(t, (request, response) => {
    if (request.url.startsWith('/v1/cluster')) {
      const answer = ok({ cluster_id: 'id', time_ms: Date.now(), datacenter: '', nodes: [] });
      node.discoveries++;
      if (node.hold) node.answer = () => answer(response);
      return node.hold || answer(response);
    }
    node.lags.push(Date.now() - parseInt(request.headers['idempotency-key'].replace('-', '').slice(0, 12), 16));
    return step(response);
  });
  return { node, advance, bucket: connect(t, `http://${address}`).bucket('b') };
}

test('a refresh whose reply is read late does not set the clock back', async (t) => {
  const { node, advance, bucket } = await serveTime(t, ok({ version: 'v' }));
  await bucket.touch('k', '1m');
  await advance(60_000);
  node.hold = true;
  await bucket.touch('k', '1m');
  await until(() => node.answer);
  await advance(2000);
  node.answer();
  for (let i = 0; i < 5; i++) await bucket.touch('k', '1m');
  assert.equal(node.lags.at(-1), 0);
});
