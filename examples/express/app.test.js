'use strict';

const assert = require('node:assert/strict');
const { once } = require('node:events');
const { createServer } = require('node:http');
const { after, test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');
const { Cluster } = require('starling-db/testing');

const { createApp } = require('./app.js');

const cluster = new Cluster();
after(() => cluster.close());

/**
 * Serves the application with new buckets until the test ends.
 * @param {{after(hook: () => unknown): void}} t @param {number} [sessionTtl]
 */
async function serve(t, sessionTtl) {
  const sessions = await cluster.bucket({ conflict: 'lww', codec: 'json' });
  const counters = await cluster.bucket({ conflict: 'counter' });
  const server = createServer(createApp(sessions, counters, sessionTtl)).listen(0, '127.0.0.1');
  t.after(() => server.close());
  await once(server, 'listening');
  const url = `http://127.0.0.1:${/** @type {import('node:net').AddressInfo} */ (server.address()).port}`;
  return {
    counters,
    /** @param {string} path */
    request: (path, cookie = '', method = 'GET') => fetch(url + path, { method, headers: { cookie } }),
    /** @param {string} user */
    async logIn(user) {
      const response = await fetch(`${url}/login`, { method: 'POST', body: new URLSearchParams({ user }) });
      assert.equal(response.status, 204);
      return response.headers.get('set-cookie')?.split(';')[0];
    },
  };
}

test('users have their own sessions and share the counter', async (t) => {
  const { request, logIn } = await serve(t);
  const [ann, bob] = [await logIn('ann'), await logIn('bob')];
  assert.deepEqual(await (await request('/', ann)).json(), { user: 'ann' });
  assert.deepEqual(await (await request('/', bob)).json(), { user: 'bob' });
  assert.equal((await request('/')).status, 401);
  assert.deepEqual(await (await request('/views')).json(), { views: 2 });
});

test('a logout ends the session', async (t) => {
  const { request, logIn } = await serve(t);
  const ann = await logIn('ann');
  assert.equal((await request('/', ann)).status, 200);
  await request('/logout', ann, 'POST');
  assert.equal((await request('/', ann)).status, 401);
});

test('a session expires', async (t) => {
  const { request, logIn } = await serve(t, 1000);
  const ann = await logIn('ann');
  const deadline = Date.now() + 30_000;
  while ((await request('/', ann)).status !== 401) {
    assert.ok(Date.now() < deadline, 'the session is still valid');
    await sleep(100);
  }
});

test('a failure of the database is reported', async (t) => {
  const { request, counters } = await serve(t);
  const { client } = await cluster.start();
  await client.dropBucket(counters.name);
  assert.equal((await request('/views')).status, 503);
});
