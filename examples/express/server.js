'use strict';

const { createServer } = require('node:http');
const { Client } = require('starling-db');

const { createApp } = require('./app.js');

async function main() {
  const db = new Client((process.env.DATABASE_URLS ?? 'http://127.0.0.1:7404').split(','));
  const server = createServer(createApp(
    await db.createBucket('sessions', { conflict: 'lww', codec: 'json', existOk: true }),
    await db.createBucket('counters', { conflict: 'counter', existOk: true }),
  ));
  server.listen(Number(process.env.PORT ?? 8000), '127.0.0.1', () => {
    const { port } = /** @type {import('node:net').AddressInfo} */ (server.address());
    console.log(`listening at http://127.0.0.1:${port}`);
  });
  // The requests in flight finish before the client closes.
  process.once('SIGTERM', () => server.close(() => db.close()));
}

main();
