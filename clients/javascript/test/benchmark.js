// Compares the CPU time of a get with that of the same request through node:http, in interleaved
// rounds. Usage: node test/benchmark.js http://127.0.0.1:7404
'use strict';

const assert = require('node:assert/strict');
const http = require('node:http');
const { Client } = require('starling-db');

const ROUNDS = 40;
const WARMUP_ROUNDS = 10;
const GETS_PER_ROUND = 500;

async function main(url) {
  const bucket = await new Client(url, { discover: false }).createBucket('benchmark', { existOk: true });
  await bucket.set('key', Buffer.alloc(100));

  const agent = new http.Agent({ keepAlive: true });
  const contenders = {
    library: async () => (await bucket.get('key')).value,
    bare: () => new Promise((resolve, reject) => {
      http.get({ agent, host: url.hostname, port: url.port, path: '/v1/buckets/benchmark/items/key' }, (response) => {
        const chunks = [];
        response.on('data', (chunk) => chunks.push(chunk)).on('end', () => resolve(Buffer.concat(chunks)));
      }).on('error', reject);
    }),
  };

  const micros = { library: 0, bare: 0 };
  for (let round = -WARMUP_ROUNDS; round < ROUNDS; round++) {
    for (const name of round % 2 ? ['library', 'bare'] : ['bare', 'library']) {
      const start = process.cpuUsage();
      for (let i = 0; i < GETS_PER_ROUND; i++) assert.equal((await contenders[name]()).length, 100);
      const { user, system } = process.cpuUsage(start);
      if (round >= 0) micros[name] += (user + system) / ROUNDS / GETS_PER_ROUND;
    }
  }
  const { library, bare } = micros;
  const ratio = (library / bare).toFixed(2);
  console.log(`CPU per get: ${library.toFixed(0)} µs, bare ${bare.toFixed(0)} µs, ratio ${ratio}`);
}

main(new URL(process.argv[2]));
