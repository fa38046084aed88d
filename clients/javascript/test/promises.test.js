// A write promises, and outwaits its other attempts.
'use strict';

const assert = require('node:assert/strict');
const test = require('node:test');
const { lifetime } = require('../src/promises.js');
const { until } = require('./clock.js');
const { caught, CLUSTER_TIME, drop, ok, problem, serveByHand, UNKNOWN, value } = require('./server.js');

const WRITTEN = { version: 'v', deleted: 0, spared: 0, results: [{ written: {} }] };
const metadata = { unproven: 'true', evicted: 'true' };
const UNPROVEN = { status: 409, reason: 'REQUEST_TOO_OLD', outcome: 'rejected', metadata };
const LOST = { status: 504, reason: 'OUTCOME_UNKNOWN', outcome: 'unknown' };
const BUSY = { status: 429, reason: 'OVERLOADED', outcome: 'rejected' };

const promiseOf = (request) => Number(request.headers['starling-promise']);
const results = (...errors) => ({ results: errors.map((error) => (error ? { error } : { written: {} })) });
const settle = (header, json = WRITTEN) => (response) => ok(json)(response.setHeader('starling-settle', header));
/** A success after which any wait would outlast the deadline. */
const tooEarly = (json) => settle(`${CLUSTER_TIME - 3_600_000}, 0`, json);
/** A success at the time when a request's promise has 300 ms left. The wait is 300 + 400 + 1 ms. */
const before = (request, json) => settle(`${promiseOf(request) - 300}, 400`, json);

/** Each write that promises, with its method at a node and its body. */
const WRITES = [
  ['PUT', '1', (bucket) => bucket.set('k', 1)],
  ['PUT', '1', (bucket) => bucket.put('k', 1)],
  ['PUT', '', (_, db) => db.bucket('b').set('k', '', { session: db.session() })],
  ['DELETE', '', (bucket) => bucket.delete('k')],
  ['POST', '', (bucket) => bucket.touch('k', '1m')],
  ['DELETE', '', (bucket) => bucket.counter('k').reset()],
  ['PUT', '', (bucket) => bucket.setOf('k').add('e')],
  ['DELETE', '', (bucket) => bucket.setOf('k').delete('e')],
  ['PUT', '1', (bucket) => bucket.mapOf('k').set('f', 1)],
  ['DELETE', '', (bucket) => bucket.mapOf('k').delete('f')],
];
const SINGLE_AND_BATCH = {
  write: (bucket, options) => bucket.set('k', 1, options),
  batch: (bucket, options) => bucket.setMany([['k', 1]], options),
};

/** Answers the next requests in order, and returns them. */
async function answer({ next }, ...steps) {
  const requests = [];
  for (const step of steps) {
    requests.push(await next());
    requests.at(-1).answer(step);
  }
  return requests;
}

/** Checks that a call, whose attempts have been answered, ends 701 ms later. Returns its result or error. */
async function endsAfterWait({ advance, attempts }, call) {
  let ended = false;
  const result = caught(call).finally(() => { ended = true; });
  await until(() => attempts.every(({ end }) => end));
  await advance(700);
  assert.equal(ended, false);
  await advance(1);
  assert.equal(ended, true);
  return result;
}

test('the lifetime grows with the request and the latency', () => {
  assert.equal(lifetime(undefined, 0, 0, 1), 500);
  assert.equal(lifetime(Buffer.alloc(8 << 20), 0, 0, 1), 2500);
  assert.equal(lifetime(undefined, 1000, 0, 1), 1500);
  assert.equal(lifetime(undefined, 0, 250, 4), 4000);
  assert.equal(lifetime(undefined, 0, 9000, 1), 2500);
  assert.equal(lifetime(undefined, 0, 0, 1024), 60_000);
});

test('each write promises, and its outcome is unknown if it cannot outwait a lost attempt', async (t) => {
  const server = await serveByHand(t);
  for (const [method, , write] of [
    ...WRITES, ['POST', '', SINGLE_AND_BATCH.batch], ['POST', '', (bucket) => bucket.deleteMany(['k'])],
    ['POST', '', (bucket) => bucket.putMany([['k', 1]])],
  ]) {
    const call = assert.rejects(write(server.bucket, server.db), { outcome: 'unknown', message: /a longer timeout/ });
    for (const request of await answer(server, drop, tooEarly())) {
      assert.equal(request.method, method);
      assert.equal(request.query.method ?? request.query.ignore_body, undefined);
      assert.ok(promiseOf(request) >= CLUSTER_TIME + 500);
    }
    await call;
  }
});

for (const [name, write] of Object.entries(SINGLE_AND_BATCH)) {
  test(`a ${name} waits for the latest lost attempt and the clock offset`, async (t) => {
    const server = await serveByHand(t);
    const call = write(server.bucket);
    const [, lost] = await answer(server, drop, drop);
    await answer(server, before(lost));
    assert.ok(!(await endsAfterWait(server, call) instanceof Error));
  });

  test(`a ${name} waits for an attempt that began after the successful one`, async (t) => {
    const server = await serveByHand(t);
    const call = write(server.bucket);
    const [first, second] = [await server.next(), await server.hedge(name === 'batch' ? 30_010 : 1010)];
    first.answer(before(second));
    assert.ok(!(await endsAfterWait(server, call) instanceof Error));
  });

  test(`a ${name} does not wait without need`, async (t) => {
    const server = await serveByHand(t);
    for (const steps of [[tooEarly()], [problem(429, 'OVERLOADED'), tooEarly()], [drop, ok(WRITTEN)]]) {
      await Promise.all([write(server.bucket), answer(server, ...steps)]);
    }
  });

  test(`an abort or a malformed header leaves the outcome of a ${name} unknown`, async (t) => {
    const server = await serveByHand(t);
    const controller = new AbortController();
    const aborted = assert.rejects(write(server.bucket, { signal: controller.signal }),
      { outcome: 'unknown', message: /aborted/ });
    const [lost] = await answer(server, drop);
    await answer(server, before(lost));
    await until(() => server.attempts[1].end);
    controller.abort();
    await aborted;
    const malformed = assert.rejects(write(server.bucket), { outcome: 'unknown' });
    await answer(server, drop, settle('soon'));
    await malformed;
  });

  test(`an unproven ${name} keeps its ID and doubles its lifetime`, async (t) => {
    const server = await serveByHand(t);
    const unknown = problem(504, 'OUTCOME_UNKNOWN', { ...LOST, metadata: { ...metadata, too_old: 'true' } });
    const call = write(server.bucket);
    const sent = await answer(server, problem(409, 'REQUEST_TOO_OLD', UNPROVEN), unknown, unknown, ok(WRITTEN));
    await call;
    assert.equal(new Set(sent.map(({ headers, body }) => headers['idempotency-key'] + body)).size, 1);
    const steps = sent.slice(1).map((request, i) => Math.floor((promiseOf(request) - promiseOf(sent[i])) / 500));
    assert.deepEqual(steps, [1, 2, 4]);
  });
}

test('waiting writes hold no slots, and a drain waits for them', async (t) => {
  const server = await serveByHand(t);
  const session = server.db.session();
  const calls = [];
  for (let i = 0; i < 128; i++) {
    calls.push(server.bucket.set('k', 1, { session }));
    const [lost] = await answer(server, drop);
    await answer(server, settle(`${promiseOf(lost) - 20_000}, 0`));
  }
  await Promise.all([server.bucket.get('k', { session }), answer(server, value)]);
  const closed = server.db.close({ drain: true });
  await server.advance(20_001);
  await Promise.all([...calls, closed]);
});

test('a batch resends only its unproven items', async (t) => {
  const server = await serveByHand(t);
  const call = server.bucket.deleteMany(['a', 'b', 'c']);
  const sent = await answer(server, ok(results(null, UNPROVEN, UNPROVEN)), tooEarly(results(null, null)));
  await call;
  const [first, second] = sent.map(({ body }) => JSON.parse(body).items);
  assert.deepEqual(second, first.slice(1));
  assert.equal(Math.floor((promiseOf(sent[1]) - promiseOf(sent[0])) / 500), 1);
});

test('the deadline fails only the items with a lost attempt', async (t) => {
  const server = await serveByHand(t);
  const call = caught(server.bucket.deleteMany(['a', 'b', 'c']));
  await answer(server, tooEarly(results(null, LOST, BUSY)), tooEarly(results(null, null)));
  assert.deepEqual((await call).results.map(({ reason }) => reason?.outcome), [undefined, 'unknown', undefined]);
});

test('an item waits for an attempt that fails after its success', async (t) => {
  const server = await serveByHand(t);
  const call = caught(server.bucket.deleteMany(['a', 'b']));
  const [first, second] = [await server.next(), await server.hedge(30_010)];
  first.answer(tooEarly(results(null, BUSY)));
  await until(() => server.attempts[0].end);
  second.answer(ok(results(LOST, null)));
  assert.deepEqual((await call).results.map(({ reason }) => reason?.outcome), ['unknown', undefined]);
});

test('a batch waits after its last request, even if that fails', async (t) => {
  const server = await serveByHand(t);
  const call = server.bucket.setMany([['a', 1], ['b', 'x'.repeat(1e6)]]);
  const [lost] = await answer(server, drop);
  await answer(server, before(lost), problem(403, 'FORBIDDEN'));
  assert.deepEqual((await endsAfterWait(server, call)).results.map(({ status }) => status), ['fulfilled', 'rejected']);
});

test('a proxy gets each write as a POST with a body', async (t) => {
  const server = await serveByHand(t, { proxy: true });
  for (const [method, expected, write] of WRITES) {
    const call = assert.rejects(write(server.bucket, server.db), UNKNOWN);
    const sent = await answer(server, drop, tooEarly());
    await call;
    for (const { query, body, ...request } of sent) {
      assert.deepEqual([request.method, query.method ?? 'POST'], ['POST', method]);
      assert.deepEqual([body, query.ignore_body], expected ? [expected, undefined] : ['-', 'true']);
    }
    assert.deepEqual(sent.map(({ headers }) => headers['starling-attempt']),
      method === 'POST' ? [undefined, undefined] : ['first', 'retry']);
  }
  for (const write of [() => server.bucket.deleteRange('k', { all: true }), () => server.bucket.setOf('k').clear()]) {
    const [, [{ method, query }]] = await Promise.all([write(), answer(server, ok(WRITTEN))]);
    assert.deepEqual([method, query.method], ['POST', 'DELETE']);
  }
});

test('a request that a proxy may repeat never claims to be first', async (t) => {
  const server = await serveByHand(t, { proxy: true });
  const [, [{ headers }]] = await Promise.all([server.bucket.increment('k'), answer(server, ok({ value: '1' }))]);
  assert.deepEqual([headers['starling-attempt'], headers['starling-promise']], [undefined, undefined]);
});

test('release 0.8 behind a proxy is named', async (t) => {
  const server = await serveByHand(t, { proxy: true });
  const noBody = problem(400, 'INVALID_ARGUMENT', { detail: 'POST /touch does not accept a request body' });
  for (const refusal of [problem(405, 'UNKNOWN_ROUTE'), noBody]) {
    const call = assert.rejects(server.bucket.delete('k'), { outcome: 'rejected', message: /0\.8.*upgrade the nodes/ });
    await answer(server, refusal, refusal, refusal);
    await call;
  }
});
