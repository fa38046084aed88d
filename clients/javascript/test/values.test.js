'use strict';

const assert = require('node:assert/strict');
const test = require('node:test');
const { inspect } = require('node:util');
const { Client } = require('starling-db');

// With no time for a call, the client sends nothing.
const db = new Client('http://127.0.0.1:1', { timeout: 0 });
const json = db.bucket('b', { codec: 'json' });
const text = db.bucket('b', { codec: 'text' });
const roundTrip = ({ codec }, value) => codec.decode(Buffer.from(codec.encode(value)));

test('JSON values survive exactly', () => {
  const values = [
    2n ** 53n, -(10n ** 40n), 2 ** 53 - 1, 2 ** 53, 1e20, 0.12345678901234566, '9007199254740993', '\ud83d', null,
    '\\" 9007199254740993 $1', Object.fromEntries([['__proto__', 2n ** 64n]]), { '9007199254740993': 1 },
  ];
  for (const value of [...values, values]) assert.deepEqual(roundTrip(json, value), value);
  assert.equal(roundTrip(json, ['\n'.repeat(8e6), 2n ** 60n])[1], 2n ** 60n);
  assert.equal(json.codec.encode({ id: 9007199254740993n }), '{"id":9007199254740993}');
  assert.throws(() => json.codec.decode(Buffer.from('{9007199254740993:1}')), SyntaxError);
});

test('text is decoded strictly', () => {
  assert.equal(roundTrip(text, '\ufeff\0😀'), '\ufeff\0😀');
  assert.throws(() => text.codec.decode(Buffer.of(0xff)), TypeError);
});

test('arguments that would lose information are rejected', async () => {
  for (const call of [
    () => text.get('\ud83d'),
    () => text.get(''),
    () => text.get(['a', 'b', 'c']),
    () => text.get('a', { w: 'all' }),
    () => text.get('a', { timeout: '1s' }),
    () => text.get('a', { session: 'token' }),
    () => text.set('a', '\udc00'),
    () => text.set('a', 'b', { ifVersion: undefined }),
    () => text.set('a', 'b', { ifAbsent: 'false' }),
    () => text.set('a', 'b', { ttl: 0 }),
    () => text.deleteMany('abc'),
    () => text.setMany(['ab']),
    () => text.counter('a').add(2 ** 53),
    () => text.increment('a', 2n ** 63n),
    () => text.scan({ session: db.session() }),
    () => text.queryIndex('i', { equal: '\ud83d' }),
    () => json.set('a', undefined),
    () => json.set('a', [NaN]),
    () => json.set('a', new Set([1])),
    () => db.bucket('b', { codec: 'toString' }),
    () => db.transaction().delete(text, 'a', { ttl: 1 }),
    () => db.acquireLease('a', { tll: 1 }),
  ]) await assert.rejects(async () => call(), TypeError, String(call));
});

test('secrets appear in no output', () => {
  const show = (value) => inspect(value, { depth: Infinity, showHidden: true });
  const client = new Client('https://127.0.0.1:1', { token: 'hunter2' });
  const bucket = client.bucket('b');
  assert.doesNotMatch(show([client, bucket, bucket.counter('c'), bucket.mapOf('m'), client.transaction()]), /hunter2/);
  for (const [address, token] of [
    ['https://a:hunter2@127.0.0.1'], ['https://127.0.0.1', 'hunter2\n'], ['http://127.0.0.1', 'hunter2'],
  ]) assert.throws(() => new Client(address, { token }), (error) => !show(error).includes('hunter2'));
});
