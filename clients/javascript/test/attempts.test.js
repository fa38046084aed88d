// Overlapping attempts, the choice of addresses, and bursts.
'use strict';

const assert = require('node:assert/strict');
const { subscribe, unsubscribe } = require('node:diagnostics_channel');
const test = require('node:test');
const { Durations, hedgeDelay, nodeTimeout } = require('../src/retry.js');
const { settle, until, useClock } = require('./clock.js');
const { caught, connect, drop, listen, members, ok, problem, serve, serveByHand, value } = require('./server.js');

const grant = ok({ token: '1', valid_for_ms: 9000 });

test('delays follow the policy', () => {
  const single = { kind: 'read' };
  for (const [policy, remaining, attempts, median, expected] of [
    [single, 10_000, 1, 0, 1000],
    [single, 10_000, 3, 0, 1000],
    [single, 60_000, 5, 0, 4000],
    [single, 900, 1, 0, 300],
    [single, 60, 1, 0, 50],
    [{ kind: 'identified', operation: 'touch' }, 900, 1, 0, 300],
    [single, 900, 1, 700, 1400],
    [{ ...single, urgent: true }, 900, 1, 700, 300],
    [{ ...single, body: Buffer.alloc(8 << 20) }, 10_000, 1, 0, 3000],
    [{ ...single, bulk: true }, 10_000, 1, 0, 5000],
    [{ ...single, bulk: true }, Infinity, 1, 0, 30_000],
    [{ kind: 'once' }, 10_000, 1, 0, Infinity],
  ]) assert.equal(hedgeDelay(policy, remaining, attempts, median), expected);
  assert.deepEqual([1000, 10_000, Infinity].map((ms) => nodeTimeout(single, ms)), [900, 9750, 59_750]);
});

test('the median covers the last 16 durations', () => {
  const durations = new Durations();
  assert.equal(durations.median, 0);
  for (let ms = 100; ms > 0; ms--) durations.add(ms);
  assert.equal(durations.median, 8);
});

test('a node without discovery is refused as too old, unless another node answers', async (t) => {
  const old = `http://${await listen(t, (_, response) => problem(404, 'UNKNOWN_ROUTE')(response))}`;
  const address = await listen(t, (request, response) =>
    (request.url.startsWith('/v1/cluster') ? members({ address }) : value)(response));
  const get = (origins) => connect(t, origins).bucket('b', { codec: 'json' }).get('k');
  await assert.rejects(get(old), { reason: 'UNKNOWN_ROUTE', message: /before 0\.8; upgrade the cluster/ });
  await get([old, `http://${address}`]);
  await get([`http://${address}`, old]);
});

test('a frozen node behind one address is overtaken on a new connection', async (t) => {
  const { bucket, next, hedge } = await serveByHand(t, { proxy: true });
  const warm = [bucket.get('a'), bucket.get('b')];
  const pooled = [await next(), await next()];
  for (const request of pooled) request.answer(value);
  await Promise.all(warm);
  const call = bucket.set('k', 1);
  const [first, second] = [await next(), await hedge()];
  assert.ok(!pooled.some(({ socket }) => socket === second.socket));
  assert.deepEqual([first, second].map(({ headers }) => headers['starling-attempt']), ['first', 'retry']);
  assert.equal(second.headers['idempotency-key'], first.headers['idempotency-key']);
  second.answer(ok({ version: 'v' }));
  assert.equal((await call).version, 'v');
  await until(() => first.socket.destroyed);
});

test('a slow attempt keeps all the time, and its reply counts', async (t) => {
  const { db, bucket, next, hedge } = await serveByHand(t, { count: 2, timeout: 1000 });
  const session = db.session();
  const call = bucket.set('k', 1, { session });
  const [first, second] = [await next(), await hedge(600)];
  assert.equal(first.query.timeout, '900ms');
  assert.notEqual(second.node, first.node);
  first.answer((response) => response.setHeader('starling-session', 'first.').end('{}'));
  await call;
  assert.equal(session.token, 'first.');
});

test('a response that begins closes the other attempts of a read', async (t) => {
  const { bucket, next, hedge } = await serveByHand(t);
  const call = bucket.get('k');
  const [first, second] = [await next(), await hedge()];
  first.answer(async (response) => {
    response.writeHead(200, { 'starling-context': 'c', 'starling-version': 'v' }).write('1');
    response.write('2');
    await until(() => second.socket.destroyed);
    response.end('3');
  });
  assert.equal((await call).value, 123);
});

test('a fifth attempt closes the second', async (t) => {
  const { bucket, next, hedge, attempts } = await serveByHand(t);
  const call = bucket.get('k');
  const [first] = [await next(), await hedge(), await hedge(), await hedge(), await hedge(2010)];
  assert.deepEqual(attempts.map(({ end }) => end?.reason), [undefined, 'ABANDONED', undefined, undefined, undefined]);
  first.answer(value);
  assert.equal((await call).value, 1);
});

test('a request that is not safe to repeat gets no second attempt', async (t) => {
  const { db, next, advance, attempts } = await serveByHand(t, { count: 2 });
  const call = caught(db.dropBucket('b'));
  await next();
  await advance(50_000);
  await advance(10_000);
  assert.equal((await call).outcome, 'unknown');
  assert.equal(attempts.length, 1);
});

test('a download gets no second attempt while bytes arrive', async (t) => {
  const { bucket, next, advance, attempts } = await serveByHand(t, { timeout: Infinity });
  let received = 0;
  const count = ({ request, response }) => request.path.includes('items') && response.on('data', () => received++);
  subscribe('http.client.response.finish', count);
  t.after(() => unsubscribe('http.client.response.finish', count));
  const call = bucket.get('k');
  const request = await next();
  request.answer((response) => response.writeHead(200, { 'starling-context': 'c', 'starling-version': 'v' }));
  for (let pieces = 1; pieces <= 100; pieces++) { // they take more than a minute
    request.answer((response) => response.write(' '));
    await until(() => received === pieces);
    await advance(700);
  }
  request.answer((response) => response.end('1'));
  assert.equal(attempts.length, 1);
  assert.equal((await call).value, 1);
});

test('an upload gets no second attempt while bytes leave', async (t) => {
  const advance = useClock(t);
  let [upload, attempts, received] = [undefined, 0, 0];
  const address = await listen(t, (request, response) => {
    if (request.method === 'GET') members()(response);
    else upload ??= request.on('end', () => ok()(response));
  });
  const db = connect(t, `http://${address}`, { onAttempt: ({ operation }) => { attempts += operation === 'set'; } });
  const call = db.bucket('b').set('k', Buffer.alloc(48 << 20)); // its hedge delay is 13 s
  await until(() => upload);
  await advance(10_000);
  upload.on('data', (chunk) => { received += chunk.length; });
  await until(() => received > 24 << 20);
  await advance(10_000);
  assert.equal(attempts, 1);
  await call;
  assert.equal(received, 48 << 20);
});

test('a frozen node behind one address loses no lease', async (t) => {
  const { db, next, hedge, advance, attempts } = await serveByHand(t, { proxy: true });
  const acquiring = db.acquireLease('l');
  (await next()).answer(grant);
  const lease = await acquiring;
  await hedge(3010);
  (await hedge()).answer(grant);
  await until(() => attempts[1].end);
  await advance(6000);
  assert.equal(lease.held, true);
});

test('a lease is measured from the start of the attempt that won', async (t) => {
  const { db, next, hedge, advance } = await serveByHand(t);
  const acquiring = db.acquireLease('l');
  const [first] = [await next(), await hedge(4000)];
  first.answer(grant);
  const lease = await acquiring;
  assert.equal(lease.held, true);
  await advance(5000);
  assert.equal(lease.held, false);
});

test('a feed overtakes a frozen node', async (t) => {
  const { bucket, next, hedge } = await serveByHand(t, { proxy: true });
  const feed = bucket.watch({ since: 'beginning', strict: true });
  const event = feed.next();
  assert.equal((await next()).query.strict, 'true');
  (await hedge(2010)).answer((response) => response.write('id: one\n\n'));
  assert.equal((await event).value.checkpoint, 'one');
  await feed.return();
});

test('an address that was overtaken is avoided until it answers a probe', async (t) => {
  const { bucket, next, hedge, advance, frozen, probes } = await serveByHand(t, { count: 2 });
  const get = async () => {
    const call = bucket.get('k');
    const request = await next();
    request.answer(value);
    await call;
    return request.node;
  };
  const call = bucket.get('k');
  const { node } = await next();
  frozen.add(node);
  (await hedge()).answer(value);
  await call;
  probes.length = 0;
  for (let round = 1; round <= 2; round++) {
    await advance(3010);
    for (let i = 0; i < 3; i++) assert.notEqual(await get(), node);
    await until(() => probes.filter((probed) => probed === node).length === round);
  }
  frozen.clear();
  await advance(3010);
  for (let calls = 0; await get() !== node; calls++) assert.ok(calls < 10_000, 'the address is never used again');
});

for (const [name, options, expected] of [
  ['a node', {}, 1], ['a proxy', { proxy: true }, 3], ['two proxies', { proxy: true, count: 2 }, 3],
  ['four nodes', { count: 4 }, 4],
]) {
  test(`QUORUM_UNAVAILABLE from ${name} ends a call after ${expected} attempts`, async (t) => {
    const { bucket, next, requests, attempts } = await serveByHand(t, options);
    const call = caught(bucket.set('k', 1));
    for (let i = 0; i < expected; i++) (await next()).answer(problem(503, 'QUORUM_UNAVAILABLE'));
    assert.equal((await call).outcome, 'rejected');
    assert.equal(attempts.length, expected);
    assert.equal(new Set(requests.map(({ socket }) => socket)).size, expected);
  });
}

test('an overloaded node does not send a call to an address that has failed', async (t) => {
  const { bucket, next } = await serveByHand(t, { count: 2 });
  let call = bucket.get('k');
  const broken = await next();
  broken.answer(drop);
  (await next()).answer(value);
  await call;
  call = bucket.get('k');
  (await next()).answer(problem(429, 'OVERLOADED'));
  const retry = await next();
  retry.answer(value);
  await call;
  assert.notEqual(retry.node, broken.node);
});

test('a burst shares one discovery, and starts in order', async (t) => {
  const { db, next, attempts, probes } = await serveByHand(t);
  const names = Array.from({ length: 200 }, (_, i) => `b${i}`);
  // Each call that ends starts another at once, which must not overtake the queue.
  const calls = names.map((name) => db.bucket(name).get('k').then(() => db.bucket('later').get('k')));
  for (let i = 0; i < 2 * names.length; i++) (await next()).answer(value);
  await Promise.all(calls);
  assert.deepEqual(attempts.slice(0, names.length).map(({ bucket }) => bucket), names);
  assert.equal(probes.length, 1);
});

test('a call that has waited too long is not sent', async (t) => {
  const { db, bucket, next, advance, attempts } = await serveByHand(t);
  const session = db.session(); // it has four slots
  const calls = [1, 2, 3, 4].map(() => bucket.get('k', { session }));
  const late = caught(bucket.set('k', 1, { session, timeout: 1500 }));
  const requests = [await next(), await next(), await next(), await next()];
  await advance(700);
  for (const request of requests) request.answer(value);
  await Promise.all(calls);
  await settle();
  assert.equal(attempts.length, 4);
  assert.deepEqual([(await late).name, (await late).outcome], ['TimeoutError', 'rejected']);
});

test('an idle connection is closed after 30 seconds', async (t) => {
  const sockets = [];
  const collect = ({ socket }) => sockets.push(socket);
  subscribe('net.client.socket', collect);
  t.after(() => unsubscribe('net.client.socket', collect));
  const { bucket, sent } = await serve(t, value);
  await bucket.get('k');
  await settle();
  assert.deepEqual(sockets.map(({ timeout }) => timeout), [30_000]);
  sockets[0].setTimeout(1); // the timers of sockets do not follow the test's clock
  await until(() => sent('socket')[0].destroyed);
});
