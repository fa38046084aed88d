// The tests with a real server need TEST_STARLING_BINARY, which test/clients sets.
'use strict';

const assert = require('node:assert/strict');
const { execFile } = require('node:child_process');
const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');
const { test } = require('node:test');
const { promisify } = require('node:util');

const { Cluster } = require('../src/testing.js');

const real = { skip: !process.env.TEST_STARLING_BINARY };

function temporaryDirectory(t) {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'testing-'));
  t.after(() => fs.rmSync(directory, { recursive: true }));
  return directory;
}

function script(t, commands) {
  const file = path.join(temporaryDirectory(t), 'starling');
  fs.writeFileSync(file, `#!/bin/sh\n${commands}\n`, { mode: 0o700 });
  return file;
}

test('a failed start explains itself', async (t) => {
  for (const [binary, message] of [
    [path.join(temporaryDirectory(t), 'missing'), /ENOENT.*TEST_STARLING_BINARY/],
    [script(t, 'echo "unknown flag: --random-ports" >&2; exit 2'), /too old/],
    [script(t, 'echo "the disk is full" >&2; exit 7'), /code 7.*\nthe disk is full/],
    [script(t, 'echo "another program"'), /without printing its addresses/],
  ]) {
    const cluster = new Cluster({ binary });
    await assert.rejects(cluster.bucket(), message);
    await cluster.close();
  }
});

test('a server that hangs is killed', async (t) => {
  const cluster = new Cluster({ binary: script(t, 'exec sleep 600'), timeout: 100 });
  await assert.rejects(cluster.start(), /not ready after 100 ms/);
});

test('the settings of another cluster do not reach the server', async (t) => {
  process.env.STARLING_ADDR = '127.0.0.1:1';
  t.after(() => delete process.env.STARLING_ADDR);
  await assert.rejects(new Cluster({ binary: script(t, 'echo "[$STARLING_ADDR]" >&2') }).start(), /\[\]/);
});

test('close deletes the data of a server that crashed', async (t) => {
  const dir = path.join(temporaryDirectory(t), 'data');
  const line = JSON.stringify({ dir, nodes: [{ api_url: 'http://127.0.0.1:1', client_addr: '' }] });
  const cluster = new Cluster({ binary: script(t, `mkdir '${dir}'; echo '${line}'; exit 1`) });
  await cluster.start();
  assert.ok(fs.existsSync(dir));
  await cluster.close();
  assert.ok(!fs.existsSync(dir));
});

test('invalid options are rejected', () => {
  assert.throws(() => new Cluster({ nodes: 3 }), /nodes/);
  assert.throws(() => new Cluster({ timeout: '1s' }), /timeout/);
});

test('clusters and buckets are separate', real, async (t) => {
  const [cluster, other] = [new Cluster(), new Cluster()];
  t.after(() => Promise.all([cluster.close(), other.close()]));
  const [first, second, { client }] = await Promise.all([cluster.bucket(), cluster.bucket(), other.start()]);
  await first.set('key', Buffer.from('value'));
  assert.equal((await second.get('key')).value, undefined);
  await assert.rejects(client.bucket(first.name).get('key'), { name: 'NotFoundError' });

  const { url } = await cluster.start();
  await cluster.close();
  await assert.rejects(global.fetch(url));
  await assert.rejects(cluster.bucket(), /closed/);
});

test('a cluster that is not closed lets Node exit', real, async () => {
  const program = `new (require('../src/testing.js').Cluster)().bucket().then(() => console.log('ready'))`;
  const { stdout } = await promisify(execFile)(process.execPath, ['-e', program], { cwd: __dirname, timeout: 60_000 });
  assert.equal(stdout, 'ready\n');
});
