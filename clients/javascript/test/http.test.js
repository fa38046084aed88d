// What the client sends, and what it makes of truncated, unusual and foreign responses.
'use strict';

const assert = require('node:assert/strict');
const { once } = require('node:events');
const net = require('node:net');
const test = require('node:test');
const { useClock } = require('./clock.js');
const { connect, listen, members, ok, problem, selfSigned, serve, UNKNOWN, value } = require('./server.js');

const OK = 'HTTP/1.1 200 OK\r\n';
const VALUE = `${OK}Starling-Context: c\r\nStarling-Version: v\r\n`;
const JSON_TYPE = 'Content-Type: application/json\r\n';
const PROBLEM_TYPE = 'Content-Type: application/problem+json\r\n';
const EVENTS = `${OK}Content-Type: text/event-stream\r\n`;
const ITEM = '{"partition_key":"k","versions":[{"version":"v","value":"12"}]}';
const TIME = '2040-01-01T00:00:00Z';

const status = (code, type = 'Content-Type: text/html\r\n') => `HTTP/1.1 ${code} X\r\n${type}`;
const sized = (head, body) => `${head}Connection: close\r\nContent-Length: ${body.length}\r\n\r\n${body}`;
const chunk = (part) => part && `${part.length.toString(16)}\r\n${part}\r\n`;
const chunked = (head, body) => `${head}Connection: close\r\nTransfer-Encoding: chunked\r\n\r\n`
  + `${chunk(body.slice(0, 1))}${chunk(body.slice(1))}0\r\n\r\n`;
const unframed = (head, body) => `${head}\r\n${body}`;

const send = (text) => ({ socket }) => socket.end(text);
const reset = (text) => ({ socket }) => socket.write(text, () => socket.resetAndDestroy());
const hold = (text) => ({ socket }) => socket.write(text);
const prefixes = (text) => Array.from(text, (_, offset) => text.slice(0, offset));
const breaks = (text) => prefixes(text).flatMap((part) => [send(part), reset(part)]);
/** Returns whole responses with a part of the body, as a proxy makes them when the node dies. */
const truncations = (head, body) =>
  prefixes(body).flatMap((part) => [send(chunked(head, part)), send(unframed(head, part))]);

/** Starts a server whose script a test can replace. The last step repeats. */
async function scripted(t) {
  let steps = [];
  const served = await serve(t, (response) => (steps.length > 1 ? steps.shift() : steps[0])(response));
  let before = 0;
  const play = (...script) => { [steps, before] = [script, served.sent('body').length]; };
  const sent = (name) => served.sent(name).slice(before);
  /** Checks that a call is repeated after each failure, and then has the expected result. */
  const outlasts = async (failures, whole, call, expected) => {
    for (const failure of failures) {
      play(failure, send(whole));
      assert.deepEqual(await call(), expected);
      assert.equal(sent('body').length, 2);
    }
  };
  return { ...served, play, sent, outlasts };
}

async function scan(bucket) {
  const values = [];
  for await (const item of bucket.scan()) values.push(item.value);
  return values;
}

test('a request looks like that of other clients', async (t) => {
  const { bucket, origin, sent } = await serve(t, ok());
  await bucket.set('k', 1);
  const onAttempt = ({ headers }) => { Object.assign(headers, { 'User-Agent': 'shop', 'Accept-Encoding': 'br' }); };
  await connect(t, origin, { onAttempt }).bucket('b').set('k', '');
  assert.deepEqual(sent('user-agent'), ['starling-javascript', 'shop']);
  assert.deepEqual(sent('accept-encoding'), ['identity', 'identity']);
  assert.deepEqual(sent('content-length'), ['1', '0']);
});

test('interim responses, chunk extensions, trailers and HTTP/1.0 are understood', async (t) => {
  const { bucket, play } = await scripted(t);
  const interim = 'HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: x\r\n\r\n';
  const head = `${VALUE.toUpperCase()}Connection: Close\r\nTransfer-Encoding: Chunked\r\n\r\n`;
  play(send(`${interim}${head}02;a=b\r\n12\r\n0\r\nTrailer: 1\r\n\r\n`),
    send(unframed(`HTTP/1.0 200 OK\r\n${JSON_TYPE}`, `{"items":[${ITEM}]}`)));
  assert.equal((await bucket.get('k')).value, 12);
  assert.deepEqual(await scan(bucket), [12]);
});

test('a get is repeated after a break at any byte', async (t) => {
  const { bucket, outlasts } = await scripted(t);
  for (const whole of [sized(VALUE, '1234'), chunked(VALUE, '1234')]) {
    await outlasts(breaks(whole), whole, async () => (await bucket.get('k')).value, 1234);
  }
});

test('a read is repeated if a proxy completes a truncated body', async (t) => {
  const { bucket, outlasts } = await scripted(t);
  const get = async () => (await bucket.get('k')).values;
  const history = async () => (await bucket.history('k')).entries.map(({ item }) => item.value);
  for (const [head, body, call, expected] of [
    [OK + JSON_TYPE, `{"items":[${ITEM}]}`, () => scan(bucket), [12]],
    [status(300, JSON_TYPE), '[{"value":"1"},{"value":"2"}]', get, [1, 2]],
    [status(404, PROBLEM_TYPE), '{"reason":"NOT_FOUND"}', get, []],
    [EVENTS, `event: entry\ndata: ${ITEM}\n\nevent: end\ndata: {}\n\n`, history, [12]],
  ]) {
    await outlasts(truncations(head, body), chunked(head, body), call, expected);
  }
});

test('a truncated reply to a write leaves its outcome unknown', async (t) => {
  const { bucket, outlasts, play, sent } = await scripted(t);
  const [head, body] = [status(202, JSON_TYPE), '{"deleted":1}'];
  for (const failure of [...truncations(head, body), ...breaks(sized(head, body)).filter((_, i) => i % 7 === 0)]) {
    play(failure, ok());
    await assert.rejects(bucket.deleteRange('k', { prefix: 'a' }), UNKNOWN);
    assert.equal(sent('body').length, 1);
  }
  const set = () => bucket.set('k', 1).then(() => sent('starling-attempt'));
  await outlasts(truncations(OK + JSON_TYPE, '{}'), sized(OK, '{}'), set, ['first', 'retry']);
});

test('a feed resumes after a break at any byte', async (t) => {
  const { bucket, play, sent } = await scripted(t);
  const whole = chunked(EVENTS, `event: change\ndata: ${ITEM}\n\nid: next\n\n`);
  for (const part of prefixes(whole.slice(0, whole.indexOf('next') + 6))) {
    play(send(part), send(whole), problem(410, 'WATCH_TOO_OLD'));
    await assert.rejects(async () => {
      for await (const { item } of bucket.watch({ since: 'start' })) assert.equal(item?.value ?? 12, 12);
    }, { name: 'WatchTooOldError' });
    assert.deepEqual(sent('since'), ['start', 'start', 'next']);
  }
});

for (const [name, response, advice] of [
  ['HTTP/2', hold('\0\0\0\x04\0\0\0\0\0'), /HTTP\/2/],
  ['HTTP/0.9', hold('1234'), /obsolete/],
  ['a folded header', hold(sized(`${VALUE}Folded: a\r\n b: c\r\n`, '1')), /obsolete/],
  ['a bare line feed', hold('HTTP/1.1 200 OK\nContent-Length: 1\n\n1'), /obsolete/],
  ['a second length', hold(`${VALUE}Content-Length: 2\r\nContent-Length: 1\r\n\r\n12`), /not valid/],
  ['a transfer coding', hold(`${VALUE}Transfer-Encoding: gzip, chunked\r\n\r\n1\r\n1\r\n0\r\n\r\n`), /compressed/],
  ['a content coding', send(sized(`${VALUE}Content-Encoding: gzip\r\n`, '1')), /compressed/],
  ['a value without an end', send(unframed(VALUE, '1')), /Content-Length/],
  ['a redirect', send(sized(status(308), '')), /redirects/],
  ["a proxy's 404", send(sized(status(404), '<html>')), /path prefix/],
  ["a gateway's problem", send(sized(status(404, PROBLEM_TYPE), '{}')), /path prefix/],
  ['a forward proxy', send(sized(status(407), '')), /forward proxies/],
  ['a limit on URLs', send(sized(status(414), '')), /limit on URLs/],
  ['a default page', send(sized(status(200), '<html>')), /check the URL/],
  ['an empty default page', send(sized(OK, '')), /check the URL/],
]) {
  test(`${name} ends a call with advice`, { timeout: 60_000 }, async (t) => {
    const { bucket, sent } = await serve(t, response);
    const expected = { name: 'StarlingError', reason: 'UNEXPECTED_RESPONSE', message: advice };
    await assert.rejects(bucket.get('k', { at: TIME }), expected);
    assert.equal(sent('body').length, 1);
  });
}

test('a default page is no result', { timeout: 60_000 }, async (t) => {
  const { bucket } = await serve(t, send(sized(status(200), '<html>')));
  for (const call of [
    () => scan(bucket), () => bucket.mapOf('k').get('f'), () => bucket.getMany(['k']), () => bucket.watch().next(),
    () => bucket.history('k'), () => bucket.waitChange('k', 'v'),
  ]) {
    await assert.rejects(call(), { reason: 'UNEXPECTED_RESPONSE' });
  }
});

test('another server is passed over', async (t) => {
  const { origin } = await serve(t, value);
  for (const response of ['SSH-2.0\r\n', sized(OK, ''), sized(status(302), ''), sized(status(421), '')]) {
    const other = await listen(t, send(response));
    const db = connect(t, [`http://${other}`, origin], { discover: false });
    assert.equal(String((await db.bucket('b').get('k')).value), '1');
  }
});

test("a proxy's status decides the outcome", async (t) => {
  const { bucket, outlasts, play, sent } = await scripted(t);
  const set = () => bucket.set('k', 1).then(() => sent('starling-attempt')[1]);
  for (const [code, attempt] of [[408, 'retry'], [429, 'first'], [499, 'retry'], [502, 'retry'], [504, 'retry']]) {
    await outlasts([send(sized(status(code), '<html>'))], sized(OK, '{}'), set, attempt);
  }
  for (const [code, reason] of [
    [301, 'UNEXPECTED_RESPONSE'], [400, 'UNEXPECTED_RESPONSE'], [401, 'UNAUTHENTICATED'], [403, 'FORBIDDEN'],
    [413, 'VALUE_TOO_LARGE'],
  ]) {
    play(send(sized(status(code), '<html>')));
    await assert.rejects(set(), { reason, outcome: 'rejected' });
  }
});

test('the handshake offers HTTP/1.1, and a call is repeated after a break in the TLS stream', async (t) => {
  useClock(t);
  const pem = selfSigned('IP:127.0.0.1');
  const protocols = new Set();
  const address = await listen(t, ({ url, socket }, response) => {
    protocols.add(socket.alpnProtocol);
    (url.startsWith('/v1/cluster') ? members() : send(sized(VALUE, '12')))(response);
  }, pem);
  let [limit, cuts] = [Infinity, 0];
  const relay = net.createServer((client) => {
    const node = net.connect(address.split(':')[1], '127.0.0.1');
    let left = limit;
    limit = Infinity;
    client.on('error', () => {}).on('close', () => node.destroy()).pipe(node);
    node.on('error', () => {}).on('end', () => client.end()).on('data', (data) => {
      client.write(data.subarray(0, left));
      if ((left -= data.length) > 0) return;
      node.destroy();
      if (cuts++ % 2) client.resetAndDestroy();
      else client.end();
    });
  });
  await once(relay.listen(0, '127.0.0.1'), 'listening');
  t.after(() => relay.close());
  for (let offset = 0; offset < 1500; offset += 37) {
    limit = offset;
    const db = connect(t, `https://127.0.0.1:${relay.address().port}`, { tls: { ca: pem } });
    assert.equal(String((await db.bucket('b').get('k')).value), '12');
    await db.close();
  }
  assert.ok(cuts > 20);
  assert.deepEqual([...protocols], ['http/1.1']);
});
