// The requests that the library sizes itself must fit the default limits of proxies.
'use strict';

const assert = require('node:assert/strict');
const test = require('node:test');
const { settle } = require('./clock.js');
const { caught, ok, serve, serveByHand, value } = require('./server.js');

const BODY_LIMIT = 1_000_000;

/** Starts a node behind a proxy that limits bodies. `chunks` returns the keys of each request. */
async function serveBatches(t) {
  const served = await serve(t, (response) => {
    const body = served.sent('body').at(-1);
    if (Buffer.byteLength(body) > BODY_LIMIT) return response.writeHead(413).end('<html>');
    return ok({ results: JSON.parse(body).items.map((item) => ({ item: { ...item, versions: [] } })) })(response);
  });
  const chunks = () => served.sent('body').map((body) => JSON.parse(body).items.map((item) =>
    atob(item.partition_key_base64)));
  return { ...served, chunks };
}

const keysOf = (length) => Array.from({ length: 1000 }, (_, n) => String(n).padStart(length, '0'));

// In each case, only the names of the fields or the escapes make the batch exceed the limit.
for (const [method, keys, entry] of [
  ['setMany', keysOf(700), (key) => [key, 1]],
  ['deleteMany', keysOf(700), (key) => key],
  ['getMany', keysOf(730), (key) => key],
  ['putMany', keysOf(3), (key) => [key, 1, { context: '"é'.repeat(250), ttl: 1000 }]],
]) {
  test(`${method} fills its requests in order`, async (t) => {
    const { bucket, chunks, sent } = await serveBatches(t);
    await bucket[method](keys.map(entry));
    assert.equal(chunks().length, 2);
    assert.deepEqual(chunks().flat(), keys);
    assert.ok(Buffer.byteLength(sent('body')[0]) > 0.9 * BODY_LIMIT);
  });
}

test('an item above the limit fails alone', async (t) => {
  const { bucket, chunks } = await serveBatches(t);
  const { results } = await caught(bucket.setMany([['a', 1], ['large', 'x'.repeat(BODY_LIMIT)], ['b', 2], ['c', 3]]));
  assert.deepEqual(chunks(), [['a'], ['large'], ['b', 'c']]);
  assert.deepEqual(results.map(({ reason }) => reason?.outcome), [undefined, 'rejected', undefined, undefined]);
  assert.match(results[1].reason.message, /wrote nothing.*client_max_body_size/);
});

for (const status of [400, 414, 431]) {
  test(`a proxy's status ${status} names the limit`, async (t) => {
    const { bucket, sent } = await serve(t, (response) => response.writeHead(status).end('<html>'));
    await assert.rejects(bucket.set('k', 1), { outcome: 'rejected', message: /wrote nothing.*large_client_header/ });
    assert.equal(sent('body').length, 1);
  });
}

test('once its tokens are long, a session has two calls in flight', async (t) => {
  const { db, bucket, next, attempts } = await serveByHand(t);
  const session = db.session();
  const calls = Array.from({ length: 8 }, () => bucket.get('k', { session }));
  const open = [await next(), await next(), await next(), await next()];
  for (const [i, started] of [4, 4, 5, 6, 7, 8, 8, 8].entries()) {
    open.shift().answer((response) => value(response.setHeader('starling-session', `${String(i).repeat(3532)}.`)));
    await Promise.race(calls.map((call, n) => call.then(() => { calls[n] = new Promise(() => {}); })));
    await settle();
    assert.equal(attempts.length, started);
    if (open.length + i + 1 < started) open.push(await next());
  }
  assert.equal(session.token.length, 2 * 3533);
});
