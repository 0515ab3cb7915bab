"""Takes the place of `conftest.py` for redis-py's own tests of its locks. Theirs needs a real Redis."""

import os

import pytest
import redis


def _get_client(cls, request, **options):
    client = cls(port=int(os.environ["REDIS_PORT"]), **options)
    for key in client.keys():
        client.delete(key)
    request.addfinalizer(client.close)
    return client


@pytest.fixture
def r(request):
    return _get_client(redis.Redis, request)
