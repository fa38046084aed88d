import time
from datetime import timedelta
from typing import Any, Callable

import pytest
from flask import Flask

import starling
from app import create_app

NewBucket = Callable[..., starling.Bucket[Any]]


def new_app(new_bucket: NewBucket, **options: Any) -> Flask:
    return create_app(new_bucket(conflict="lww", codec=starling.JSON), new_bucket(conflict="counter"), **options)


@pytest.fixture
def app(starling_bucket: NewBucket) -> Flask:
    return new_app(starling_bucket)


def log_in(app: Flask, user: str) -> dict[str, str]:
    """Return the headers of the user's requests."""
    response = app.test_client().post("/login", data={"user": user})
    return {"Cookie": response.headers["Set-Cookie"].split(";")[0]}


def test_users_have_their_own_sessions_and_share_the_counter(app: Flask) -> None:
    web = app.test_client(use_cookies=False)
    ann, bob = log_in(app, "ann"), log_in(app, "bob")
    assert web.get("/", headers=ann).json == {"user": "ann"}
    assert web.get("/", headers=bob).json == {"user": "bob"}
    assert web.get("/").status_code == 401
    assert web.get("/views").json == {"views": 2}


def test_logout_ends_the_session(app: Flask) -> None:
    web, ann = app.test_client(use_cookies=False), log_in(app, "ann")
    assert web.get("/", headers=ann).status_code == 200
    web.post("/logout", headers=ann)
    assert web.get("/", headers=ann).status_code == 401


def test_session_expires(starling_bucket: NewBucket) -> None:
    app = new_app(starling_bucket, session_ttl=timedelta(seconds=1))
    web, ann = app.test_client(use_cookies=False), log_in(app, "ann")
    deadline = time.monotonic() + 30
    while web.get("/", headers=ann).status_code != 401:
        assert time.monotonic() < deadline
        time.sleep(0.1)


def test_database_failure(starling_client: starling.Client) -> None:
    missing = starling_client.bucket("missing")
    assert create_app(missing, missing).test_client().get("/views").status_code == 503
