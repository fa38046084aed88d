// A web application that keeps its sessions and a counter of page views in Starling.
'use strict';

const { createHash, randomBytes } = require('node:crypto');
const express = require('express');
const { StarlingError } = require('starling-db');

/** @typedef {import('express').Request} Request */
/** @typedef {import('express').Response} Response */
/** @typedef {import('express').NextFunction} Next */

const COOKIE_OPTIONS = /** @type {const} */ ({ secure: true, httpOnly: true, sameSite: 'lax' });

/**
 * Returns the key of a session. It is a hash, so that the database and its backups hold no credentials.
 * @param {string} token
 */
function sessionKey(token) {
  return createHash('sha256').update(token).digest('hex');
}

/** @param {Request} request @returns {string | undefined} */
function sessionToken(request) {
  return /(?:^|;\s*)session=([\w-]+)/.exec(request.headers.cookie ?? '')?.[1];
}

/**
 * Passes the failure of an async handler to the error handler, which Express 4 does not do by itself.
 * @param {(request: Request, response: Response) => Promise<unknown>} handler
 * @returns {(request: Request, response: Response, next: Next) => void}
 */
function route(handler) {
  return (request, response, next) => handler(request, response).catch(next);
}

/** @param {unknown} error @param {Request} request @param {Response} response @param {Next} next */
function handleError(error, request, response, next) {
  if (!(error instanceof StarlingError)) return next(error);
  // The client has already retried. Another call could count a view twice.
  console.error(`${request.method} ${request.path}: Starling failed: ${error.message}`);
  response.sendStatus(503);
}

/**
 * @param {import('starling-db').Bucket<any>} sessions
 * @param {import('starling-db').Bucket<any>} counters
 * @param {number} sessionTtl Milliseconds.
 */
function createApp(sessions, counters, sessionTtl = 8 * 3600_000) {
  const app = express();
  const views = counters.counter('views');

  /** @param {Request} request */
  async function endSession(request) {
    const token = sessionToken(request);
    if (token) await sessions.delete(sessionKey(token));
  }

  app.post('/login', express.urlencoded({ extended: false }), route(async (request, response) => {
    const { user } = request.body; // a real application checks a password here
    if (typeof user !== 'string' || user === '' || user.length > 100) return response.sendStatus(400);
    await endSession(request);
    const token = randomBytes(32).toString('base64url');
    await sessions.set(sessionKey(token), { user }, { ttl: sessionTtl });
    response.cookie('session', token, { ...COOKIE_OPTIONS, maxAge: sessionTtl }).sendStatus(204);
  }));

  app.post('/logout', route(async (request, response) => {
    await endSession(request);
    response.clearCookie('session', COOKIE_OPTIONS).sendStatus(204);
  }));

  app.get('/', route(async (request, response) => {
    const token = sessionToken(request);
    // A stale value could be a session that has ended. A strict read fails instead.
    const session = token && (await sessions.get(sessionKey(token), { strict: true })).value;
    if (!session) return response.sendStatus(401);
    await views.add(1);
    response.json({ user: session.user });
  }));

  app.get('/views', route(async (_, response) => response.json({ views: Number(await views.get()) })));

  app.use(handleError);
  return app;
}

module.exports = { createApp };
