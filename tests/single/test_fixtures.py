"""An application's tests with the fixtures of pytest-redis. scripts/checks/pytest-redis runs them."""

import pytest
from pytest_redis import factories
from redis import AuthenticationError, Redis

protected_process = factories.redis_proc(password="secret", save="900 1 300 10")
protected = factories.redisdb("protected_process", dbnum=3)


@pytest.mark.parametrize("value", [b"first", b"second"])
def test_each_test_starts_with_an_empty_server(redisdb: Redis, value: bytes) -> None:
    assert "ringfort_version" in redisdb.info()
    assert redisdb.dbsize() == 0
    assert redisdb.blpop(["queue"], 0.05) is None
    redisdb.pipeline().set("key", value).rpush("queue", value).execute()
    assert redisdb.blpop(["queue"], 1) == (b"queue", value)


def test_the_password_is_in_force(protected: Redis) -> None:
    assert protected.set("key", "value")
    with pytest.raises(AuthenticationError):
        Redis(unix_socket_path=protected.config_get("unixsocket")["unixsocket"]).get("key")
