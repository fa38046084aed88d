// Hooks, diagnostics, stacks and module loaders.
'use strict';

const assert = require('node:assert/strict');
const { AsyncLocalStorage } = require('node:async_hooks');
const test = require('node:test');
const { inspect } = require('node:util');
const { runInNewContext } = require('node:vm');
const library = require('starling-db');
const { caught, diagnostics, drop, ok, problem, serve, serveByHand, value } = require('./server.js');

test('import and require share each export', async () => {
  const imported = await import('starling-db');
  for (const [name, exported] of Object.entries(library)) assert.equal(imported[name], exported, name);
});

test('values from another realm are recognized, as Jest needs', async (t) => {
  const { db, bucket, sent } = await serve(t, ok());
  const bytes = runInNewContext('new Uint8Array([65])');
  await db.bucket('b').set(bytes, bytes);
  await bucket.get('k', { at: runInNewContext('new Date(1500)') });
  assert.deepEqual([sent('body')[0], sent('at')[1]], ['A', '1970-01-01T00:00:01.500Z']);
  await assert.rejects(bucket.set('k', runInNewContext('new Set([1])')), TypeError);
});

test('a stack shows the caller', async (t) => {
  const { db, bucket } = await serve(t, problem(404, 'UNKNOWN_BUCKET'));
  for (const call of [
    () => bucket.get('k'), () => bucket.set('k', 1), () => bucket.update('k', () => 1), () => bucket.getMany(['k']),
    () => bucket.scan().next(), () => bucket.watch().next(), () => bucket.counter('c').add(), () => bucket.history('k'),
    () => bucket.setOf('s').clear(), () => db.lease('l', () => {}), () => db.transaction().commit(),
    () => db.createBucket('b', { existOk: true }),
  ]) {
    const checkout = async () => { await call(); };
    assert.match((await caught(checkout())).stack, /\bcheckout\b/, String(call));
  }
});

test('the hook sees each attempt and its end', async (t) => {
  const { bucket, next, hedge, attempts, origins: [address] } = await serveByHand(t);
  const call = bucket.set('k', 1);
  (await next()).answer(problem(429, 'OVERLOADED'));
  await next();
  (await hedge()).answer(ok());
  await call;
  const ends = [{ status: 429, reason: 'OVERLOADED' }, { reason: 'ABANDONED' }, { status: 200 }];
  const expected = ends.map((end, i) => ({ operation: 'set', bucket: 'b', address, attempt: i + 1, headers: {}, end }));
  assert.deepEqual(attempts, expected);
});

test('hooks run in the context of their caller, also after a wait', async (t) => {
  const storage = new AsyncLocalStorage();
  const ends = [];
  const onAttempt = ({ bucket, headers }) => {
    headers.traceparent = storage.getStore();
    return () => bucket && ends.push([bucket, storage.getStore()]);
  };
  const { db, next } = await serveByHand(t, { onAttempt });
  const session = db.session(); // it has four slots
  const calls = [...'abcdefgh'].map((name) => storage.run(name, () => db.bucket(name).get('k', { session })));
  for (let i = 0; i <= calls.length; i++) {
    const { path, headers, answer } = await next();
    assert.equal(headers.traceparent, path.split('/')[3]);
    answer(i === 0 ? problem(429, 'OVERLOADED') : value);
  }
  await Promise.all(calls);
  assert.equal(ends.length, calls.length + 1);
  for (const [bucket, context] of ends) assert.equal(context, bucket);
});

for (const [name, onAttempt] of Object.entries({
  throws: () => assert.fail(),
  rejects: async () => assert.fail(),
  'throws at the end': () => () => assert.fail(),
  'sets a malformed header': ({ headers }) => { headers.traceparent = '\n'; },
})) {
  test(`a hook that ${name} does not affect a write`, async (t) => {
    const messages = diagnostics(t);
    const { bucket, next, hedge } = await serveByHand(t, { onAttempt });
    const call = bucket.set('k', 1);
    await next();
    (await hedge()).answer(ok({ version: 'v' }));
    assert.equal((await call).version, 'v');
    assert.ok(messages.some(({ event }) => event === 'hook-failed'));
  });
}

test('diagnostics report failovers, retries and an unknown datacenter, without data', async (t) => {
  const messages = diagnostics(t);
  const { bucket, next } = await serveByHand(t, { count: 2, datacenter: 'mars' });
  const call = bucket.set('hunter2', 'hunter2');
  for (const step of [drop, problem(429, 'OVERLOADED', { detail: 'hunter2' }), ok()]) (await next()).answer(step);
  await call;
  assert.deepEqual(messages.map(({ event, reason, datacenter }) => `${event} ${reason ?? datacenter}`), [
    'unknown-datacenter mars', 'address-failed UNREACHABLE', 'failover UNREACHABLE', 'retry OVERLOADED',
  ]);
  assert.doesNotMatch(inspect(messages, { depth: Infinity }), /hunter2|aHVudGVyMg/);
});
