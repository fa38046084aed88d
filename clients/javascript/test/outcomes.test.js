// What a write reports when its attempts overlap.
'use strict';

const assert = require('node:assert/strict');
const test = require('node:test');
const { StarlingError } = require('starling-db');
const { Outcome } = require('../src/outcome.js');
const { errorFromProblem } = require('../src/errors.js');
const { actionFor } = require('../src/retry.js');
const { settle, until } = require('./clock.js');
const { caught, drop, ok, problem, serve, serveByHand } = require('./server.js');

const conflict = problem(412, 'PRECONDITION_FAILED');
const forbidden = problem(403, 'FORBIDDEN');
const held = problem(409, 'LEASE_HELD');
const full = problem(409, 'TOO_MANY_SIBLINGS');
const evicted = { status: 409, reason: 'REQUEST_TOO_OLD', outcome: 'rejected', metadata: { evicted: 'true' } };
const tooOld = problem(409, 'REQUEST_TOO_OLD', evicted);
const written = { written: { version: 'v' } };

/** Starts a call, and returns when it has two open attempts. */
async function overlap(t, start, delay) {
  const server = await serveByHand(t);
  const call = caught(start(server));
  const [first, second] = [await server.next(), await server.hedge(delay)];
  const ended = (number) => until(() => server.attempts[number - 1].end).then(settle);
  return { ...server, call, first, second, ended };
}

const increment = ({ bucket }) => bucket.counter('c').add(1);
const set = ({ bucket }) => bucket.set('k', 1, { ifAbsent: true });

test('no order of failures reports a rejection, or replaces the ID, while an attempt may be applied', () => {
  const problems = [
    evicted, { status: 412, reason: 'PRECONDITION_FAILED' }, { status: 403, reason: 'FORBIDDEN' },
    { status: 429, reason: 'OVERLOADED' }, { status: 504, reason: 'OUTCOME_UNKNOWN', outcome: 'unknown' },
  ];
  const endings = new Set();
  const explore = (steps) => {
    const outcome = new Outcome('flagged');
    const open = [];
    let unknown = false;
    for (const step of steps) {
      const atRisk = () => unknown || open.length > 0;
      if (step === 'begin') {
        if (!outcome.canSend) return;
        outcome.requestId ??= 'id';
        const declared = atRisk();
        open.push(outcome.begin());
        assert.equal(open.at(-1).isRetry, declared);
        continue;
      }
      const [[ticket], error] = [open.splice(step.index, 1), errorFromProblem(step.problem)];
      unknown ||= error.outcome === 'unknown';
      const action = outcome.fail(ticket, error, actionFor(error));
      if (atRisk()) assert.equal(outcome.requestId, 'id');
      if (action !== 'fail') continue;
      const settled = !atRisk() || (ticket.isRetry && error.status === 412);
      assert.equal(outcome.finalError(error).outcome, settled ? 'rejected' : 'unknown', JSON.stringify(steps));
      endings.add(`${atRisk()} ${settled}`);
      return;
    }
    if (steps.length === 6) return;
    explore([...steps, 'begin']);
    open.forEach((_, index) => problems.forEach((each) => explore([...steps, { index, problem: each }])));
  };
  explore([]);
  assert.equal(endings.size, 3);
});

test('a final error of the latest attempt leaves the outcome unknown', async (t) => {
  const { call, second } = await overlap(t, set);
  second.answer(forbidden);
  assert.equal((await call).name, 'OutcomeUnknownError');
});

test('an acquisition without a wait learns that the lease is held', async (t) => {
  const { call, first, second, ended } = await overlap(t, ({ db }) => db.lease('l', () => {}, { wait: 0 }));
  second.answer(held);
  await ended(2);
  first.answer(held);
  assert.deepEqual([(await call).name, (await call).outcome], ['LeaseHeldError', 'rejected']);
});

test('an acquisition that waits asks again beside a silent attempt', async (t) => {
  const { call, second, next } = await overlap(t, ({ db }) => db.lease('l', () => 'done'));
  second.answer(held);
  (await next()).answer(ok({ token: '1', valid_for_ms: 3_600_000 }));
  (await next()).answer(ok());
  assert.equal(await call, 'done');
});

test('a failed condition of a retry settles an open attempt', async (t) => {
  const { call, second } = await overlap(t, set);
  second.answer(conflict);
  assert.deepEqual([(await call).name, (await call).outcome], ['PreconditionError', 'rejected']);
});

test('a failed condition settles nothing if the node cannot tell that it belongs to a retry', () => {
  const outcome = new Outcome('idempotent');
  outcome.begin();
  const error = errorFromProblem({ status: 412, reason: 'PRECONDITION_FAILED' });
  outcome.fail(outcome.begin(), error, actionFor(error));
  assert.equal(outcome.finalError(error).outcome, 'unknown');
});

test('an expired ID waits for the open attempt', () => {
  const outcome = new Outcome('flagged');
  outcome.begin();
  const metadata = { too_old: 'true' };
  const error = errorFromProblem({ status: 409, reason: 'OUTCOME_UNKNOWN', outcome: 'unknown', metadata });
  assert.equal(outcome.fail(outcome.begin(), error, actionFor(error)), 'wait');
  assert.equal(outcome.canSend, false);
});

test('a failed condition of the first attempt waits for the retry', async (t) => {
  const { call, first, second, ended } = await overlap(t, set);
  first.answer(conflict);
  await ended(1);
  second.answer(ok({ version: 'v' }));
  assert.equal((await call).version, 'v');
});

test('a failed condition of the first attempt does not settle a lost retry', async (t) => {
  const { call, first, second, ended, next } = await overlap(t, set);
  second.answer(drop);
  const third = await next();
  first.answer(conflict);
  await ended(1);
  third.answer(ok({ version: 'v' }));
  assert.equal((await call).version, 'v');
});

test('a refused ID waits for the open attempt', async (t) => {
  const { call, first, second, ended, advance, attempts } = await overlap(t, set);
  second.answer(tooOld);
  await ended(2);
  await advance(5000);
  assert.equal(attempts.length, 2);
  first.answer(ok({ version: 'v' }));
  assert.equal((await call).version, 'v');
});

test('an ID is replaced after all its attempts are refused', async (t) => {
  const { call, first, second, ended, next } = await overlap(t, set);
  second.answer(tooOld);
  await ended(2);
  first.answer(tooOld);
  const third = await next();
  assert.notEqual(third.headers['idempotency-key'], first.headers['idempotency-key']);
  assert.equal(third.headers['starling-attempt'], 'first');
  third.answer(ok());
  assert.ok(!(await call instanceof StarlingError));
});

test('a bucket that an open attempt may have created does not count as existing', async (t) => {
  const { call, second } = await overlap(t, ({ db }) => db.createBucket('b'), 30_010);
  second.answer(ok());
  assert.equal((await call).name, 'b');
});

test('an increment stays in the running total while an attempt may be applied', async (t) => {
  const { call, first, second, ended, bucket, next } = await overlap(t, increment);
  assert.deepEqual([second.query.sequence, second.query.total], [first.query.sequence, '1']);
  second.answer(full);
  await ended(2);
  first.answer(drop);
  (await next()).answer(full);
  assert.equal((await call).outcome, 'unknown');
  const later = bucket.counter('c').add(10);
  const request = await next();
  assert.deepEqual([request.query.total, request.query.delta], ['11', undefined]);
  request.answer(ok());
  await later;
});

test('a full counter gets the delta after both attempts are rejected', async (t) => {
  const { call, first, second, ended, next, attempts } = await overlap(t, increment);
  second.answer(full);
  await ended(2);
  assert.equal(attempts.length, 2);
  first.answer(full);
  const plain = await Promise.race([next(), call]);
  assert.deepEqual([plain.query.delta, plain.query.writer], ['1', undefined]);
  plain.answer(ok());
  assert.equal(await call, undefined);
});

for (const [options, outcome] of [[{}, undefined], [{ w: 'all' }, 'unknown']]) {
  test(`a later total acknowledges a rejected increment only with the same options: ${options.w}`, async (t) => {
    const { bucket, next, requests } = await serveByHand(t);
    const rejected = caught(bucket.counter('c').add(1, options));
    const first = await next();
    const later = bucket.counter('c').add(10);
    (await next()).answer(ok());
    first.answer(full);
    await later;
    assert.deepEqual([(await rejected)?.outcome, requests.length], [outcome, 2]);
  });
}

test('a delta is not repeated after the timeout of a proxy', async (t) => {
  const { bucket, sent } = await serve(t, full, (response) => response.writeHead(408).end('stream timeout'), ok());
  assert.equal((await caught(increment({ bucket })))?.outcome, 'unknown');
  assert.deepEqual(sent('delta'), [undefined, '1']);
});

test('a creation leaves time to compare the bucket of a rival', async (t) => {
  const { db, next, hedge, attempts } = await serveByHand(t);
  const call = db.createBucket('b', { existOk: true });
  (await next()).answer(problem(404, 'UNKNOWN_BUCKET'));
  await next();
  (await hedge(30_010)).answer(problem(409, 'BUCKET_EXISTS'));
  await until(() => attempts[2].end).then(settle);
  assert.equal(attempts[1].end?.reason, 'ABANDONED');
  (await hedge(50)).answer(ok({ conflict: 'siblings' }));
  assert.equal((await call).name, 'b');
});

test('a rejected item leaves time for the rest of a batch', async (t) => {
  const start = ({ bucket }) => bucket.setMany([['a', 'x'.repeat(1 << 20)], ['b', 2]]);
  const { call, second, ended, next, attempts } = await overlap(t, start, 30_010);
  second.answer(ok({ results: [{ error: { status: 403, reason: 'FORBIDDEN', outcome: 'rejected' } }] }));
  await ended(2);
  assert.equal(attempts[0].end?.reason, 'ABANDONED');
  (await next()).answer(ok({ results: [written] }));
  const { results } = await call;
  assert.deepEqual(results.map(({ value, reason }) => value?.version ?? reason.outcome), ['unknown', 'v']);
});

test('a batch combines the results of overlapping attempts', async (t) => {
  const start = ({ bucket }) => bucket.setMany([['a', 1], ['b', 2], ['c', 3]]);
  const { call, first, second, ended } = await overlap(t, start, 30_010);
  assert.equal(second.body, first.body);
  const denied = { error: { status: 403, reason: 'FORBIDDEN', outcome: 'rejected' } };
  second.answer(ok({ results: [written, { error: evicted }, denied] }));
  await ended(2);
  first.answer(ok({ results: [denied, written, { error: { status: 504, reason: 'INTERNAL', outcome: 'unknown' } }] }));
  const { results } = await call;
  assert.deepEqual(results.map(({ value, reason }) => value?.version ?? reason.outcome), ['v', 'v', 'unknown']);
});

test('a batch sends a refused item with a new ID, and not as a retry', async (t) => {
  const unknown = { error: { status: 504, reason: 'OUTCOME_UNKNOWN', outcome: 'unknown' } };
  const { bucket, sent } = await serve(t, ok({ results: [{ error: evicted }, unknown] }), ok({ results: [written] }));
  await bucket.setMany([['a', 1], ['b', 2]]);
  const [[a, b], second, third] = sent('body').map((body) => JSON.parse(body).items);
  assert.deepEqual(second, [b]);
  assert.equal(third[0].value_base64, a.value_base64);
  assert.notEqual(third[0].request_id, a.request_id);
  assert.deepEqual(sent('starling-attempt'), ['first', 'retry', 'first']);
});

test('a batch gives up on an item after five new IDs', async (t) => {
  const { bucket, sent } = await serve(t, ok({ results: [{ error: evicted }] }));
  await assert.rejects(bucket.deleteMany(['a']), { reason: 'REQUEST_TOO_OLD', outcome: 'rejected' });
  assert.equal(new Set(sent('body')).size, 6);
});

test('a batch reply without results leaves the outcome unknown', async (t) => {
  const { bucket } = await serve(t, ok());
  await assert.rejects(bucket.deleteMany(['a']), { name: 'BatchError', outcome: 'unknown' });
});

test("a connection error does not hide a node's answer", () => {
  for (const reasons of [['QUORUM_UNAVAILABLE', 'UNREACHABLE'], ['UNREACHABLE', 'QUORUM_UNAVAILABLE']]) {
    const outcome = new Outcome('flagged');
    const errors = reasons.map((reason) => errorFromProblem({ status: 503, reason, outcome: 'rejected' }));
    for (const error of errors) outcome.fail(outcome.begin(), error, actionFor(error));
    assert.equal(outcome.finalError(errors[1]).reason, 'QUORUM_UNAVAILABLE');
  }
});
