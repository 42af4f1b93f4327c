"""redis-py against a proxy (`proxy`) or a node (`cluster`): MODE PORT PROTOCOL PID-TO-KILL. One line for each step."""
import sys
import time

import redis
from redis.backoff import ExponentialBackoff
from redis.retry import Retry
from steps import step, writes_while_killing

MODE, PORT, PROTOCOL, VICTIM = sys.argv[1], int(sys.argv[2]), int(sys.argv[3]), int(sys.argv[4])
Client = redis.Redis | redis.RedisCluster


def connect() -> Client:
    # Unbounded retries would hide an outage.
    retry = Retry(ExponentialBackoff(cap=0.5, base=0.05), 10)
    if MODE == "cluster":
        return redis.RedisCluster(host="127.0.0.1", port=PORT, protocol=PROTOCOL, decode_responses=True, retry=retry)
    return redis.Redis(host="127.0.0.1", port=PORT, protocol=PROTOCOL, decode_responses=True, retry=retry)


def basics(r: Client) -> None:
    r.delete("py:a", "py:n") if MODE == "proxy" else [r.delete(k) for k in ("py:a", "py:n")]
    assert r.set("py:a", "1") and r.get("py:a") == "1"
    assert r.set("py:a", "2", nx=True) is None
    assert r.set("py:a", "2", get=True) == "1"
    assert r.incr("py:n", 5) == 5 and r.append("py:n", "0") == 2 and r.getrange("py:n", 0, 0) == "5"
    assert r.incrbyfloat("py:n", 0.5) == 50.5
    assert r.exists("py:a") == 1 and r.type("py:a") == "string" and r.getdel("py:a") == "2" and r.get("py:a") is None
    assert r.object("encoding", "py:n") in ("embstr", b"embstr")


def handshake(r: Client) -> None:
    node = r if MODE == "proxy" else r.get_redis_connection(r.get_default_node())
    info = node.client_info()
    assert info["lib-name"].startswith("redis-py") and info["lib-ver"] and info["resp"] == str(PROTOCOL), info
    assert any(str(c["id"]) == str(info["id"]) for c in node.client_list())
    assert node.client_setname("tester") and node.client_getname() == "tester"


def pipelines(r: Client) -> None:
    with r.pipeline(transaction=False) as pipe:
        for i in range(1000):
            pipe.set(f"py:p{i}", i)
            pipe.get(f"py:p{i}")
        replies = pipe.execute()
    assert replies == [x for i in range(1000) for x in (True, str(i))]


def transfer(r: Client, bank: str) -> None:
    """Moves 1 by optimistic locking. A rival moves 1 between WATCH and EXEC of the first attempt."""
    source, target, attempts = f"{bank}from", f"{bank}to", 0

    def move(pipe: redis.client.Pipeline) -> None:
        nonlocal attempts
        attempts += 1
        assert attempts < 100, "EXEC never succeeds"
        had = [int(pipe.get(key) or 0) for key in (source, target)]
        if attempts == 1:
            r.pipeline(transaction=True).decr(source).incr(target).execute()
        pipe.multi()
        pipe.set(source, had[0] - 1).set(target, had[1] + 1)

    r.transaction(move, source, target)


def transactions(r: Client) -> None:
    r.delete("{py}from", "{py}to")
    transfer(r, "{py}")
    assert r.pipeline(transaction=True).get("{py}from").get("{py}to").execute() == ["-2", "2"]
    if MODE == "proxy":
        # By default a pipeline is a transaction, here over unrelated keys.
        keys = [f"py:t{i}" for i in range(100)]
        pipe = r.pipeline().delete(*keys)
        for key in keys:
            pipe.incr(key).expire(key, 600)
        assert pipe.mget(keys).execute()[1:] == [1, True] * 100 + [["1"] * 100]


def many(r: Client) -> None:
    keys = [f"py:m{i}" for i in range(100)]
    if MODE == "proxy":
        assert r.mset({k: k for k in keys}) and r.mget(keys) == keys
        assert r.delete(*keys) == 100
    else:
        assert r.mset_nonatomic({k: k for k in keys}) and r.mget_nonatomic(keys) == keys
        assert r.mset({"{py}a": 1, "{py}b": 2}) and r.mget("{py}a", "{py}b") == ["1", "2"]


def expiry(r: Client) -> None:
    r.set("py:e", 1, px=1000)
    assert 0 < r.pttl("py:e") <= 1000
    deadline = time.monotonic() + 10
    while r.get("py:e") is not None:
        assert time.monotonic() < deadline, "the key does not expire"
    assert r.ttl("py:e") == -2


def scan(r: Client) -> None:
    for i in range(300):
        r.set(f"py:s{i}", i)
    found = set(r.scan_iter(match="py:s*", count=50))
    assert len(found) == 300, f"{len(found)} of 300"


def hashes(r: Client) -> None:
    h = "{py}h"
    r.delete(h)
    assert r.hset(h, "a", "1") == 1 and r.hset(h, mapping={"a": "2", "b": "text"}) == 1
    assert r.hsetnx(h, "a", "3") == 0 and r.execute_command("HMSET", h, "c", "3", "d", "4")
    assert r.hget(h, "a") == "2" and r.hget(h, "none") is None and r.hmget(h, "a", "none", "b") == ["2", None, "text"]
    assert r.hgetall(h) == {"a": "2", "b": "text", "c": "3", "d": "4"}
    assert sorted(r.hkeys(h)) == ["a", "b", "c", "d"] and sorted(r.hvals(h)) == ["2", "3", "4", "text"]
    assert r.hlen(h) == 4 and r.hstrlen(h, "b") == 4 and r.hexists(h, "a") and not r.hexists(h, "none")
    assert r.hdel(h, "c", "d", "none") == 2
    assert r.hincrby(h, "a", 5) == 7 and r.hincrbyfloat(h, "a", 0.5) == 7.5
    assert r.hrandfield(h) in ("a", "b") and sorted(r.hrandfield(h, 5)) == ["a", "b"] and len(r.hrandfield(h, -5)) == 5
    pairs = r.hrandfield(h, 1, withvalues=True)
    assert (pairs if PROTOCOL == 2 else pairs[0]) in (["a", "7.5"], ["b", "text"])
    assert r.hscan(h, match="a*") == (0, {"a": "7.5"})
    fields = {f"field{i}": str(i) for i in range(1000)}
    assert r.object("encoding", h) == "listpack" and r.hset(h, mapping=fields) == 1000 and r.object("encoding", h) == "hashtable"
    assert dict(r.hscan_iter(h, match="field*", count=50)) == fields


def sets(r: Client) -> None:
    s, t, to = "{py}s", "{py}t", "{py}to"
    r.delete(s, t, to)
    assert r.sadd(s, "a", "b", "c", "d") == 4 and r.sadd(s, "a") == 0 and r.sadd(t, "c", "d", "e") == 3
    assert r.smembers(s) == {"a", "b", "c", "d"} and r.scard(s) == 4 and r.srem(s, "a", "none") == 1
    assert r.sismember(s, "b") and not r.sismember(s, "a") and r.smismember(s, ["b", "a"]) == [1, 0]
    assert set(r.sinter(s, t)) == {"c", "d"} and set(r.sunion(s, t)) == {"b", "c", "d", "e"} and set(r.sdiff(s, t)) == {"b"}
    assert r.sinterstore(to, s, t) == 2 and r.sunionstore(to, s, t) == 4 and r.sdiffstore(to, s, t) == 1 and r.smembers(to) == {"b"}
    assert r.sintercard(2, [s, t]) == 2 and r.sintercard(2, [s, t], limit=1) == 1
    assert r.smove(s, t, "b") and not r.smove(s, t, "b") and r.smembers(t) == {"b", "c", "d", "e"}
    assert r.srandmember(s) in ("c", "d") and set(r.srandmember(s, 5)) == {"c", "d"} and len(r.srandmember(s, -5)) == 5
    assert r.spop(s) in ("c", "d") and len(r.spop(s, 5)) == 1 and r.exists(s) == 0
    assert r.sadd(s, *range(1000)) == 1000 and r.sscan(s, match="7")[1] in ([], ["7"])
    assert sorted(map(int, r.sscan_iter(s, count=50))) == list(range(1000))


def queue(r: Client) -> None:
    """A worker moves each job to a list of its own, and removes it there when it is done."""
    jobs, taken = "{py}jobs", "{py}taken"
    r.delete(jobs, taken)
    assert r.rpush(jobs, "a", "b", "c", "d") == 4 and r.type(jobs) == "list" and r.lpos(jobs, "c") == 2
    assert r.lmove(jobs, taken, "LEFT", "RIGHT") == "a" and r.lrem(taken, 1, "a") == 1 and r.exists(taken) == 0
    assert r.lmpop(2, taken, jobs, direction="LEFT") == [jobs, ["b"]]
    assert r.lpop(jobs, 5) == ["c", "d"] and r.lpop(jobs) is None and r.lpop(jobs, 5) is None


def timeline(r: Client) -> None:
    key, posts = "py:timeline", [f"post number {i}" for i in range(1000)]
    r.delete(key)
    assert r.lpushx(key, "none") == 0 and r.lpush(key, *posts) == 1000 and r.object("encoding", key) == "quicklist"
    assert r.ltrim(key, 0, 99) and r.llen(key) == 100 and r.lrange(key, 10, 19) == posts[::-1][10:20]
    assert r.lset(key, 0, "edited") and r.linsert(key, "BEFORE", "edited", "pinned") == 101 and r.lindex(key, 1) == "edited"


def leaderboard(r: Client) -> None:
    week, day, total = "{py}week", "{py}day", "{py}total"
    r.delete(week, day, total)
    scores = {f"p{i}": i for i in range(300)}
    assert r.zadd(week, scores) == 300 and dict(r.zscan_iter(week, count=50)) == scores
    assert r.zadd(week, {"p1": 0, "p2": 400}, gt=True, ch=True) == 1 and r.zincrby(week, 500.5, "p0") == 500.5
    assert list(map(tuple, r.zrange(week, 0, 1, desc=True, withscores=True))) == [("p0", 500.5), ("p2", 400)]
    assert r.zrevrank(week, "p2", withscore=True) == [1, 400] and r.zmscore(week, ["p1", "none"]) == [1, None]
    assert r.zadd(day, {"p1": 300, "new": 1}) == 2 and r.zunionstore(total, {week: 1, day: 2}) == 301
    assert list(map(tuple, r.zpopmax(total, 2))) == [("p1", 601), ("p0", 500.5)]


def rate_limit(r: Client) -> None:
    """Counts the requests of the last second, by their times in milliseconds."""
    key, counts = "py:window", []
    r.delete(key)
    for now in (1_700_000_000_000 + ms for ms in (0, 400, 800, 1000, 1900)):
        with r.pipeline(transaction=False) as pipe:
            counts.append(pipe.zremrangebyscore(key, "-inf", now - 1000).zadd(key, {now: now}).expire(key, 600).zcard(key).execute()[-1])
    assert counts == [1, 2, 3, 3, 2] and r.ttl(key) > 0


def sort(r: Client) -> None:
    ids, to = "{py}ids", "{py}sorted"
    r.delete(ids, to)
    assert r.rpush(ids, 10, 9, 2) == 3 and r.sort(ids) == ["2", "9", "10"]
    assert r.sort_ro(ids, alpha=True, start=0, num=2) == ["10", "2"]
    assert r.sort(ids, store=to) == 3 and r.lrange(to, 0, -1) == ["2", "9", "10"]


def dump_and_restore(r: Client) -> None:
    key, to = "py:dumped", "py:restored"
    r.delete(key)
    assert r.dump(key) is None and r.zadd(key, {"a": 1.5, "b": -2}) == 2
    assert r.restore(to, 600_000, r.dump(key), replace=True) and r.ttl(to) > 0
    assert dict(r.zrange(to, 0, -1, withscores=True)) == {"a": 1.5, "b": -2}


def keys_of_types(r: Client) -> None:
    """What the commands of keys make of hashes and sets."""
    h, s, copy, to = "{py}kh", "{py}ks", "{py}kcopy", "{py}kto"
    r.delete(h, s, copy, to)
    assert r.hset(h, "a", "1") == 1 and r.sadd(s, 1, 2) == 2
    assert r.type(h) == "hash" and r.type(s) == "set" and r.object("encoding", s) == "intset"
    assert r.copy(h, copy) and not r.copy(s, copy) and r.copy(s, copy, replace=True) and r.smembers(copy) == {"1", "2"}
    assert r.rename(copy, to) and r.exists(copy) == 0 and r.smembers(to) == {"1", "2"}
    assert set(r.scan_iter(match="{py}k*", _type="hash")) == {h} and set(r.scan_iter(match="{py}k*", _type="SET")) == {s, to}


def errors(r: Client) -> None:
    r.set("py:text", "x")
    try:
        r.incr("py:text")
        raise AssertionError("no error")
    except redis.ResponseError as error:
        assert str(error) == "value is not an integer or out of range", error
    try:
        r.execute_command("SET", "py:text")
        raise AssertionError("no error")
    except redis.ResponseError as error:
        assert "wrong number of arguments for 'set' command" in str(error), error
    if MODE == "proxy":
        try:
            r.rename("py:a", "py:b")
            raise AssertionError("no error")
        except redis.ResponseError as error:
            assert str(error) == "no such key", error
        assert r.set("py:a", "moved") and r.rename("py:a", "py:b") and r.delete("py:a", "py:b") == 1


def server(r: Client) -> None:
    node = r if MODE == "proxy" else r.get_redis_connection(r.get_default_node())
    assert node.info()["redis_version"].startswith("7.") and r.ping()
    assert "maxmemory" in node.config_get("*") and node.dbsize() >= 0
    assert "get" in node.command() and node.time()[0] > 1_600_000_000
    assert node.wait(0, 0) == 1 and node.command_count() > 50
    assert isinstance(node.slowlog_get(), list) and node.memory_usage("py:none") is None if MODE == "proxy" else True


def replicas(r: Client) -> None:
    """Followers answer a client that reads from replicas; each may be a second behind."""
    if MODE == "proxy":
        return
    r.set("py:r", "1")
    reader = redis.RedisCluster(host="127.0.0.1", port=PORT, protocol=PROTOCOL, decode_responses=True, read_from_replicas=True)
    deadline = time.monotonic() + 10
    while reader.get("py:r") != "1":
        assert time.monotonic() < deadline, "the write does not arrive"
    for i in range(100):
        assert reader.get("py:r") == "1" and reader.get(f"py:p{i}") == str(i)
    time.sleep(0.5)  # INFO is some 100 ms behind
    nodes = [redis.Redis(host=n.host, port=n.port) for n in r.get_nodes()]
    assert sum(node.info("replication")["follower_reads"] for node in nodes) > 50


def documents_and_filters(r: Client) -> None:
    json, bloom = r.json(), r.bf()
    r.delete("{py}doc", "{py}seen")
    assert json.set("{py}doc", "$", {"name": "café", "items": [{"n": 1}, {"n": 5}]})
    assert json.numincrby("{py}doc", "$.items[?(@.n>2)].n", 0.5) == [5.5]
    assert json.arrappend("{py}doc", "$.items", None) == [3] and json.delete("{py}doc", "$.items[0]") == 1
    assert json.get("{py}doc") == {"name": "café", "items": [{"n": 5.5}, None]}
    assert json.mget(["{py}doc", "{py}absent"], "$.name") == [["café"], None]
    assert bloom.create("{py}seen", 0.001, 100) and bloom.madd("{py}seen", "a", "b", "a") == [1, 1, 0]
    assert bloom.mexists("{py}seen", "a", "c") == [1, 0] and bloom.card("{py}seen") == 2


def failover(r: Client) -> None:
    keys = [f"py:f{i}" for i in range(30)]
    for key in keys:
        r.delete(key)
    databases = [redis.Redis(host="127.0.0.1", port=PORT, protocol=PROTOCOL, db=n) for n in (0, 1) if MODE == "proxy"]
    # Half of the banks have a hash tag.
    names = [f"{{py{PROTOCOL}.{n}}}" if n % 2 else f"py{PROTOCOL}.{n}:" for n in range(10)]
    banks = [(client, name) for client in databases for name in names]

    def write(i: int) -> None:
        if banks and i % 3 == 0:
            transfer(*banks[i % 20])
        r.incr(keys[i % 30])

    errors = writes_while_killing(VICTIM, write)
    for client, bank in banks:
        source, target = map(int, client.mget(f"{bank}from", f"{bank}to"))
        assert source + target == 0 and 30 <= target <= 30 + 2 * errors, (source, target)
    total = sum(int(r.get(key)) for key in keys)
    assert total >= 900, f"900 acknowledged, {total} there"
    # Through a proxy a write is executed once whatever happens; a cluster client may repeat one whose answer was lost.
    assert MODE == "cluster" or errors > 0 or total == 900, f"900 acknowledged, {total} there"


r = connect()
for check in (
    basics, handshake, pipelines, transactions, many, expiry, scan, hashes, sets, queue, timeline, leaderboard, rate_limit, sort,
    dump_and_restore, keys_of_types, errors, server, replicas, documents_and_filters, failover,
):
    step(check, r)
