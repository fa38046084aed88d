// Aborted acquisitions, and closing.
'use strict';

const assert = require('node:assert/strict');
const test = require('node:test');
const { settle } = require('./clock.js');
const { caught, drop, item, ok, problem, serve, serveByHand } = require('./server.js');

const grant = ok({ token: 'abc', valid_for_ms: 9000 });
const released = (response) => response.writeHead(204).end();

test('an aborted acquisition releases its lease, and a drain waits for that', async (t) => {
  const { db, next } = await serveByHand(t);
  const controller = new AbortController();
  const call = caught(db.lease('l', assert.fail, { signal: controller.signal }));
  const request = await next();
  controller.abort();
  assert.equal((await call).cause.name, 'AbortError');
  const closing = db.close({ drain: true });
  await settle();
  request.answer(grant);
  const release = await next();
  assert.deepEqual([release.method, release.query.token], ['DELETE', 'abc']);
  release.answer(released);
  await closing;
});

test('an acquisition that ends with an unknown outcome finds its lease and releases it', async (t) => {
  const { db, sent } = await serve(t, drop, problem(400, 'INVALID_ARGUMENT'), grant, released);
  await assert.rejects(db.acquireLease('l', { wait: 0 }), { outcome: 'unknown' });
  await db.close({ drain: true });
  assert.deepEqual(sent('token'), [undefined, undefined, undefined, 'abc']);
  assert.equal(new Set(sent('idempotency-key').slice(0, 3)).size, 1);
});

test('an acquisition that was refused or never sent leaves nothing to release', async (t) => {
  const { db, sent } = await serve(t, problem(409, 'LEASE_HELD'));
  await assert.rejects(db.acquireLease('l', { wait: 0 }), { name: 'LeaseHeldError', outcome: 'rejected' });
  await assert.rejects(db.acquireLease('l', { signal: AbortSignal.abort() }), { name: 'AbortError' });
  await db.close({ drain: true });
  assert.equal(sent('body').length, 1);
});

test('a drain waits for an update between its requests, but not for a feed', async (t) => {
  const { db, bucket, next } = await serveByHand(t);
  const feed = caught(bucket.watch({ since: 'beginning' }).next());
  await next();
  const update = bucket.update('k', (n) => settle().then(() => n + 1));
  const closing = db[Symbol.asyncDispose]();
  (await next()).answer(item('siblings', '1'));
  (await next()).answer(ok());
  assert.equal(await update, 2);
  await closing;
  assert.equal((await feed).reason, 'CLOSED');
  await assert.rejects(bucket.get('k'), { reason: 'CLOSED' });
});

test('a drain ends at its timeout, and a plain close at once', async (t) => {
  const { db, bucket, next, advance } = await serveByHand(t);
  const call = caught(bucket.get('k'));
  await next();
  await Promise.all([db.close({ drain: true, timeout: 500 }), advance(500)]);
  assert.equal((await call).reason, 'CLOSED');
  assert.equal(db.close(), undefined);
});
