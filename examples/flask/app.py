"""A web application that keeps its sessions and a counter of page views in Starling."""

import hashlib
import os
import secrets
from datetime import timedelta
from typing import Any

from flask import Flask, Response, abort, jsonify, request

import starling

COOKIE = "session"


def session_key(token: str) -> str:
    """Return the key of a session. It is a hash, so that the database and its backups hold no credentials."""
    return hashlib.sha256(token.encode()).hexdigest()


def create_app(
    sessions: starling.Bucket[Any], counters: starling.Bucket[Any], session_ttl: timedelta = timedelta(hours=8),
) -> Flask:
    app = Flask(__name__)
    views = counters.counter("views")

    def end_session() -> None:
        if token := request.cookies.get(COOKIE):
            sessions.delete(session_key(token))

    @app.post("/login")
    def log_in() -> Response:
        user = request.form.get("user", "")  # a real application checks a password here
        if not 0 < len(user) <= 100:
            abort(400)
        end_session()
        token = secrets.token_urlsafe()
        sessions.set(session_key(token), {"user": user}, ttl=session_ttl)
        response = Response(status=204)
        response.set_cookie(COOKIE, token, max_age=session_ttl, secure=True, httponly=True, samesite="Lax")
        return response

    @app.post("/logout")
    def log_out() -> Response:
        end_session()
        response = Response(status=204)
        response.delete_cookie(COOKIE, secure=True)
        return response

    @app.get("/")
    def home() -> Response:
        token = request.cookies.get(COOKIE)
        # A stale value could be a session that has ended. A strict read fails instead.
        session = sessions.get(session_key(token), strict=True).value if token else None
        if session is None:
            abort(401)
        views.add(1)
        return jsonify(user=session["user"])

    @app.get("/views")
    def count_views() -> Response:
        return jsonify(views=views.get())

    @app.errorhandler(starling.StarlingError)
    def database_failed(error: starling.StarlingError) -> Response:
        # The client has already retried. Another call could count a view twice.
        app.logger.error("Starling failed: %s", error)
        return Response(status=503)

    return app


def from_environment() -> Flask:
    """Create the application for a WSGI server. Its workers share the client, even across fork."""
    db = starling.Client(os.environ.get("DATABASE_URLS", "http://127.0.0.1:7404").split(","))
    return create_app(
        db.create_bucket("sessions", conflict="lww", codec=starling.JSON, exist_ok=True),
        db.create_bucket("counters", conflict="counter", exist_ok=True))
