"""Fixtures for pytest, which loads them if the package is installed.

Otherwise, put `pytest_plugins = ["starling.pytest_plugin"]` in the top conftest.py.
"""

import contextlib
from typing import Any, Callable, Iterator

import pytest

from . import Bucket, Client, NotFoundError
from .testing import Cluster, StartError


@pytest.fixture(scope="session")
def starling_cluster() -> Iterator[Cluster]:
    """A temporary one-node cluster, which all tests of this process share."""
    try:
        cluster = Cluster()
    except StartError as error:
        raise pytest.fail.Exception(str(error), pytrace=False) from None
    with cluster:
        yield cluster


@pytest.fixture
def starling_client(starling_cluster: Cluster) -> Iterator[Client]:
    """A client of the cluster, which is closed after the test."""
    with Client(starling_cluster.url) as client:
        yield client


@pytest.fixture
def starling_bucket(
    starling_cluster: Cluster, starling_client: Client,
) -> Iterator[Callable[..., Bucket[Any]]]:
    """A function that creates an empty bucket of starling_client, which is dropped after the test.

    It takes the options of Client.create_bucket, without the name.
    """
    names = []

    def create(**options: Any) -> Bucket[Any]:
        bucket = starling_cluster.bucket(**options)
        names.append(bucket.name)
        return starling_client.bucket(bucket.name, codec=bucket.codec)

    yield create
    for name in names:
        with contextlib.suppress(NotFoundError):  # the test may have dropped it
            starling_cluster.client.drop_bucket(name)
