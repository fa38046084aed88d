// The application of main.go, in JavaScript.
'use strict';

const assert = require('node:assert/strict');
const { setTimeout: sleep } = require('node:timers/promises');
const { Client } = require('../../../../clients/javascript');

const [hosts, certDir] = process.argv.slice(2);
const tls = { caFile: `${certDir}/ca.crt`, certFile: `${certDir}/app.crt`, keyFile: `${certDir}/app.key` };
const db = new Client(hosts.split(',').map((host) => `${certDir ? 'https' : 'http'}://${host}:7404`), certDir ? { tls } : {});
const policies = ['siblings', 'lww', 'linearizable'];
const bucket = (policy) => db.bucket(`app-${policy}`, { codec: 'json' });

async function expect(policy, name, want) {
  const got = (await bucket(policy).get(`js-${name}`)).value;
  assert.equal(got, want, `js-${name} in app-${policy} is ${got}, want ${want}`);
}

async function main() {
  process.stdin.resume();
  let rounds = 0;
  for (; !process.stdin.readableEnded; await sleep(250)) {
    rounds++;
    for (const policy of policies) {
      await bucket(policy).set(`js-${rounds}`, rounds);
      await bucket(policy).set('js-last', rounds);
      if (rounds % 2 === 0) await bucket(policy).delete(`js-${rounds - 1}`);
      await expect(policy, 'last', rounds);
    }
    await bucket('linearizable').increment('js-rounds');
    await expect('linearizable', 'rounds', rounds);
    if (rounds === 1) console.log('ready');
  }
  for (let n = 1; n <= rounds; n++) {
    for (const policy of policies) await expect(policy, n, n % 2 === 1 && n < rounds ? undefined : n);
  }
  console.log('checked', rounds, 'rounds');
}

main(); // a rejection ends the process with 1
