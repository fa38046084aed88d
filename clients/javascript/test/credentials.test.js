'use strict';

const assert = require('node:assert/strict');
const { X509Certificate } = require('node:crypto');
const { once } = require('node:events');
const { mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const https = require('node:https');
const { tmpdir } = require('node:os');
const { join } = require('node:path');
const test = require('node:test');
const { inspect } = require('node:util');
const { Client } = require('starling-db');
const { until, useClock } = require('./clock.js');
const { caught, connect, diagnostics, members, problem, selfSigned, value } = require('./server.js');

const [OLD, NEW, ANN, BOB] = ['IP:127.0.0.1', 'IP:127.0.0.1,DNS:new', 'DNS:ann', 'DNS:bob'].map(selfSigned);

/** Starts a node that accepts a request if `node.accepts` does, and records its credentials. */
async function serveTls(t) {
  const dir = mkdtempSync(join(tmpdir(), 'starling-'));
  const node = { seen: [], accepts: () => true, advance: useClock(t) };
  node.write = (name, contents) => {
    writeFileSync(join(dir, name), contents);
    return join(dir, name);
  };
  const options = { key: OLD, cert: OLD, requestCert: true, rejectUnauthorized: false };
  node.server = https.createServer(options, ({ url, headers, socket }, response) => {
    if (url.startsWith('/v1/cluster')) return members()(response);
    const identity = headers.authorization ?? socket.getPeerCertificate().subjectaltname;
    node.seen.push(identity);
    return (node.accepts(identity) ? value : problem(401, 'UNAUTHENTICATED'))(response);
  });
  await once(node.server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => {
    node.server.close().closeAllConnections();
    rmSync(dir, { recursive: true });
  });
  node.bucket = (more) => connect(t, `https://127.0.0.1:${node.server.address().port}`, more).bucket('b');
  return node;
}

test('a failed handshake reads the CA file at once', async (t) => {
  const { server, write, bucket } = await serveTls(t);
  const running = bucket({ tls: { caFile: write('ca', OLD) } });
  await running.get('k');
  server.setSecureContext({ key: NEW, cert: NEW });
  server.closeAllConnections();
  await assert.rejects(running.get('k'), { name: 'UnavailableError' });
  write('ca', NEW);
  await running.get('k');
});

test('a client keeps its certificate until both files have changed', async (t) => {
  const messages = diagnostics(t);
  const { write, bucket, advance, seen } = await serveTls(t);
  const running = bucket({ tls: { ca: OLD, certFile: write('cert', ANN), keyFile: write('key', ANN) } });
  for (const [name, contents] of [['cert', ''], ['cert', BOB], ['key', BOB]]) {
    write(name, contents);
    await advance(1001);
    await running.get('k');
  }
  assert.deepEqual(seen, ['DNS:ann', 'DNS:ann', 'DNS:bob']);
  assert.deepEqual(messages.map(({ event, files }) => [event, files.length]), [['reload-failed', 2]]);
});

test('a token file is read once a second, and at once after a refusal', async (t) => {
  const node = await serveTls(t);
  const running = node.bucket({ tls: { ca: OLD }, tokenFile: node.write('token', 'one\n') });
  node.write('token', '\ufefftwo\r\n');
  await running.get('k');
  await node.advance(1001);
  await running.get('k');
  node.write('token', 'three');
  node.accepts = (identity) => identity === 'Bearer three';
  await running.get('k');
  node.accepts = () => false;
  await assert.rejects(running.get('k'), { name: 'PermissionError' });
  assert.deepEqual(node.seen, ['one', 'two', 'two', 'three', 'three'].map((token) => `Bearer ${token}`));
});

test('a token function is asked again after a refusal, but not for ever', async (t) => {
  const node = await serveTls(t);
  let count = 0;
  const running = node.bucket({ tls: { ca: OLD }, token: async () => `t${count++}` });
  node.accepts = () => node.seen.length === 2;
  await running.get('k');
  await assert.rejects(running.set('k', ''), { reason: 'UNAUTHENTICATED', outcome: 'rejected' });
  assert.equal(new Set(node.seen).size, 5);
});

test('a token function that fails or hangs rejects the write', async (t) => {
  const { bucket, advance, seen } = await serveTls(t);
  const cause = new Error('no token');
  const failing = bucket({ tls: { ca: OLD }, token: () => { throw cause; } });
  await assert.rejects(failing.set('k', ''), { name: 'PermissionError', outcome: 'rejected', cause });
  let asked = false;
  const hanging = bucket({ tls: { ca: OLD }, token: () => new Promise(() => { asked = true; }) });
  const call = caught(hanging.set('k', ''));
  await until(() => asked);
  await advance(60_000);
  assert.deepEqual([(await call).name, (await call).outcome], ['TimeoutError', 'rejected']);
  assert.deepEqual(seen, []);
});

test('unusable credentials are refused at the start', async (t) => {
  const { write } = await serveTls(t);
  const truncated = new X509Certificate(OLD).toString() + new X509Certificate(NEW).toString().slice(0, 200);
  for (const [options, expected] of [
    [{ tls: { caFile: write('empty', '') } }, /no PEM certificate/],
    [{ tls: { caFile: write('truncated', truncated) } }, /PEM|asn1/],
    [{ tls: { ca: OLD, caFile: write('ca', OLD) } }, /cannot be combined/],
    [{ tls: { certFile: write('cert', ANN) } }, /needs both/],
    [{ tls: { certFile: write('cert', ANN), keyFile: write('key', BOB) } }, /does not match/],
    [{ tokenFile: write('empty', '') }, /nonempty/],
    [{ tokenFile: `${write('empty', '')}.missing` }, /ENOENT/],
    [{ token: 't', tokenFile: write('token', 't') }, /cannot be combined/],
  ]) assert.throws(() => new Client('https://127.0.0.1:1', options), expected);
  assert.throws(() => new Client('http://127.0.0.1:1', { tokenFile: write('token', 't') }), /https/);
});

test('a secret in place of a path is not quoted', () => {
  for (const secret of ['slt1_hunter2', 'hunter2'.repeat(100), 'hunter2\0', Buffer.from('hunter2')]) {
    for (const [options, expected] of [
      [{ tokenFile: String(secret) }, /tokenFile/],
      [{ tls: { caFile: secret } }, /tls.caFile/],
      [{ tls: { certFile: secret, key: ANN } }, /tls.certFile/],
      [{ tls: { cert: ANN, keyFile: secret } }, /tls.keyFile/],
    ]) {
      assert.throws(() => new Client('https://127.0.0.1:1', options),
        (error) => expected.test(error.message) && Boolean(error.code) && !inspect(error).includes('hunter2'));
    }
  }
});
