// ioredis against a proxy (`proxy`) or a node (`cluster`): MODE PORT PROTOCOL PID-TO-KILL. One line for each step.
"use strict";
const assert = require("node:assert");
const Redis = require("ioredis");
const { Banks } = require("./locking.js");
const { run, writesWhileKilling } = require("./steps.js");

const [mode, port, , victim] = process.argv.slice(2);
const isProxy = mode === "proxy";
const client = isProxy
  ? new Redis({ host: "127.0.0.1", port: Number(port), retryStrategy: () => 100, maxRetriesPerRequest: 50 })
  : new Redis.Cluster([{ host: "127.0.0.1", port: Number(port) }], {
      clusterRetryStrategy: () => 100,
      slotsRefreshTimeout: 5000,
      redisOptions: { maxRetriesPerRequest: 50 },
    });
client.on("error", () => {});
/** Further connections, closed at the end. */
const others = [];

const commit = async (connection, pairs) => (await connection.multi(pairs.map((pair) => ["set", ...pair])).exec()) !== null;

const steps = {
  async basics() {
    for (const key of ["js:a", "js:n"]) await client.del(key);
    assert.equal(await client.set("js:a", "1"), "OK");
    assert.equal(await client.get("js:a"), "1");
    assert.equal(await client.set("js:a", "2", "NX"), null);
    assert.equal(await client.incrby("js:n", 5), 5);
    assert.equal(await client.append("js:n", "0"), 2);
    assert.equal(await client.type("js:n"), "string");
    assert.deepEqual(await client.getBuffer("js:n"), Buffer.from("50"));
    assert.equal(await client.getdel("js:a"), "1");
  },
  async handshake() {
    const one = isProxy ? client : client.nodes("master")[0];
    const info = await one.client("INFO");
    assert.match(info, /lib-name=ioredis/);
    assert.match(await one.client("LIST"), /lib-name=ioredis/);
    await one.client("SETNAME", "tester");
    assert.equal(await one.client("GETNAME"), "tester");
  },
  async pipelines() {
    const pipe = client.pipeline();
    for (let i = 0; i < 500; i++) pipe.set(`{js}p${i}`, i).get(`{js}p${i}`);
    const replies = await pipe.exec();
    assert.deepEqual(
      replies,
      [...Array(500).keys()].flatMap((i) => [
        [null, "OK"],
        [null, String(i)],
      ]),
    );
    const all = await Promise.all([...Array(500).keys()].map((i) => client.incr(`js:q${i % 50}`)));
    assert.equal(all.length, 500);
  },
  /** The script leaves its slot only when the list names a key, and no later command of the pipeline may overtake it. */
  async cross_slotScripts() {
    if (!isProxy) return;
    const lua = "local key = redis.call('RPOP', KEYS[1]) return key and redis.call('INCR', key) or 0";
    client.defineCommand("touchNext", { numberOfKeys: 1, lua });
    for (let i = 0; i < 3; i++) assert.equal(await client.touchNext("js:next"), 0);
    const round = (key) => [client.lpush("js:next", key), client.touchNext("js:next"), client.getdel(key)];
    const keys = [...Array(20).keys()].map((i) => `js:touched${i}`);
    assert.deepEqual(await Promise.all(keys.flatMap(round)), keys.flatMap(() => [1, 1, "1"]));
  },
  async transactions() {
    const replies = await client.multi().set("{js}t1", "x").incr("{js}t1").append("{js}t1", "y").exec();
    assert.deepEqual(
      replies.map(([error, reply]) => error?.message ?? reply),
      ["OK", "ERR value is not an integer or out of range", 2],
    );
  },
  async many() {
    const keys = [...Array(100).keys()].map((i) => (isProxy ? `js:m${i}` : `{js}m${i}`));
    assert.equal(await client.mset(keys.flatMap((k) => [k, k])), "OK");
    assert.deepEqual(await client.mget(keys), keys);
    assert.equal(await client.del(keys), 100);
  },
  async expiry() {
    await client.set("js:e", 1, "PX", 1000);
    const left = await client.pttl("js:e");
    assert(0 < left && left <= 1000);
    const deadline = Date.now() + 10000;
    while ((await client.get("js:e")) !== null) assert(Date.now() < deadline, "the key does not expire");
  },
  async scan() {
    await Promise.all([...Array(300).keys()].map((i) => client.set(`js:s${i}`, i)));
    const found = new Set();
    for (const node of isProxy ? [client] : client.nodes("master")) {
      for await (const keys of node.scanStream({ match: "js:s*", count: 50 })) keys.forEach((k) => found.add(k));
    }
    assert.equal(found.size, 300);
  },
  async hashes() {
    const h = "{js}h";
    await client.del(h);
    assert.equal(await client.hset(h, "a", "1"), 1);
    assert.equal(await client.hset(h, { a: "2", b: "text" }), 1);
    assert.equal(await client.hsetnx(h, "a", "3"), 0);
    assert.equal(
      await client.hmset(
        h,
        new Map([
          ["c", "3"],
          ["d", "4"],
        ]),
      ),
      "OK",
    );
    assert.equal(await client.hget(h, "a"), "2");
    assert.deepEqual(await client.hmget(h, "a", "none", "b"), ["2", null, "text"]);
    assert.deepEqual(await client.hgetall(h), { a: "2", b: "text", c: "3", d: "4" });
    assert.deepEqual((await client.hkeys(h)).sort(), ["a", "b", "c", "d"]);
    assert.deepEqual((await client.hvals(h)).sort(), ["2", "3", "4", "text"]);
    assert.deepEqual([await client.hlen(h), await client.hstrlen(h, "b")], [4, 4]);
    assert.deepEqual([await client.hexists(h, "a"), await client.hexists(h, "none")], [1, 0]);
    assert.equal(await client.hdel(h, "c", "d", "none"), 2);
    assert.equal(await client.hincrby(h, "a", 5), 7);
    assert.equal(await client.hincrbyfloat(h, "a", 0.5), "7.5");
    assert(["a", "b"].includes(await client.hrandfield(h)));
    assert.deepEqual((await client.hrandfield(h, 5)).sort(), ["a", "b"]);
    assert.deepEqual((await client.hrandfield(h, 5, "WITHVALUES")).sort(), ["7.5", "a", "b", "text"]);
    const fields = [...Array(1000).keys()].map((i) => `field${i}`);
    assert.equal(await client.hset(h, ...fields.flatMap((f) => [f, f])), 1000);
    const found = new Set();
    for await (const part of client.hscanStream(h, { match: "field*", count: 50 })) part.forEach((text) => found.add(text));
    assert.deepEqual(found, new Set(fields));
  },
  async sets() {
    const [s, t, to] = ["{js}s", "{js}t", "{js}to"];
    const sorted = async (reply) => (await reply).sort().join("");
    await client.del(s, t, to);
    assert.equal(await client.sadd(s, "a", "b", "c", "d"), 4);
    assert.equal(await client.sadd(t, ["c", "d", "e"]), 3);
    assert.equal(await sorted(client.smembers(s)), "abcd");
    assert.deepEqual([await client.srem(s, "a", "none"), await client.scard(s)], [1, 3]);
    assert.deepEqual([await client.sismember(s, "b"), await client.smismember(s, "b", "a")], [1, [1, 0]]);
    assert.deepEqual(
      [await sorted(client.sinter(s, t)), await sorted(client.sunion(s, t)), await sorted(client.sdiff(s, t))],
      ["cd", "bcde", "b"],
    );
    assert.deepEqual(
      [await client.sinterstore(to, s, t), await client.sunionstore(to, s, t), await client.sdiffstore(to, s, t)],
      [2, 4, 1],
    );
    assert.deepEqual([await client.sintercard(2, s, t), await client.sintercard(2, s, t, "LIMIT", 1)], [2, 1]);
    assert.deepEqual([await client.smove(s, t, "b"), await client.smove(s, t, "b"), await sorted(client.smembers(t))], [1, 0, "bcde"]);
    assert(["c", "d"].includes(await client.srandmember(s)));
    assert.equal(await sorted(client.srandmember(s, 5)), "cd");
    assert(["c", "d"].includes(await client.spop(s)));
    assert.equal((await client.spop(s, 5)).length, 1);
    assert.equal(await client.exists(s), 0);
    const members = [...Array(1000).keys()].map(String);
    assert.equal(await client.sadd(s, members), 1000);
    const found = new Set();
    for await (const part of client.sscanStream(s, { count: 50 })) part.forEach((member) => found.add(member));
    assert.deepEqual(found, new Set(members));
  },
  /** A worker moves each job to a list of its own, and removes it there when it is done. */
  async queue() {
    const [jobs, taken] = ["{js}jobs", "{js}taken"];
    await client.del(jobs, taken);
    assert.equal(await client.lpush(jobs, "a", "b", "c"), 3);
    assert.deepEqual([await client.rpoplpush(jobs, taken), await client.lrem(taken, 1, "a"), await client.exists(taken)], ["a", 1, 0]);
    assert.deepEqual([await client.rpop(jobs, 5), await client.rpop(jobs, 5)], [["b", "c"], null]);
  },
  async timeline() {
    const [key, posts] = ["js:timeline", [...Array(1000).keys()].map((i) => `post number ${i}`)];
    await client.del(key);
    assert.deepEqual([await client.lpush(key, posts), await client.ltrim(key, 0, 99), await client.llen(key)], [1000, "OK", 100]);
    assert.deepEqual(await client.lrange(key, 10, 19), posts.reverse().slice(10, 20));
  },
  async leaderboard() {
    const key = "js:board";
    await client.del(key);
    assert.equal(await client.zadd(key, ...[...Array(300).keys()].flatMap((i) => [i, `p${i}`])), 300);
    assert.equal(await client.zincrby(key, 500.5, "p0"), "500.5");
    assert.deepEqual(await client.zrevrange(key, 0, 1, "WITHSCORES"), ["p0", "500.5", "p299", "299"]);
    assert.deepEqual([await client.zrevrank(key, "p299"), await client.zrank(key, "none")], [1, null]);
    assert.deepEqual(await client.zrangebyscore(key, "(10", "+inf", "LIMIT", 0, 2), ["p11", "p12"]);
  },
  /** Counts the requests of the last second, by their times in milliseconds. */
  async rateLimit() {
    const [key, counts] = ["js:window", []];
    await client.del(key);
    for (const now of [0, 400, 800, 1000, 1900].map((ms) => 1700000000000 + ms)) {
      const pipe = client.pipeline().zremrangebyscore(key, "-inf", now - 1000);
      counts.push((await pipe.zadd(key, now, now).expire(key, 600).zcard(key).exec())[3][1]);
    }
    assert.deepEqual(counts, [1, 2, 3, 3, 2]);
    assert.equal(await client.zscore(key, "1700000001000"), "1700000001000");
  },
  async sort() {
    const [ids, to] = ["{js}ids", "{js}sorted"];
    await client.sadd(ids, 10, 9, 2);
    assert.deepEqual(await client.sort(ids, "DESC", "LIMIT", 0, 2), ["10", "9"]);
    assert.deepEqual([await client.sort(ids, "ALPHA", "STORE", to), await client.lrange(to, 0, -1)], [3, ["10", "2", "9"]]);
  },
  async dumpAndRestore() {
    const [key, to] = ["js:dumped", "js:restored"];
    await client.del(key);
    await client.rpush(key, "a", 1, "");
    const payload = await client.dumpBuffer(key);
    assert.deepEqual([await client.restore(to, 0, payload, "REPLACE"), await client.lrange(to, 0, -1)], ["OK", ["a", "1", ""]]);
    await assert.rejects(client.restore(to, 0, payload), /BUSYKEY/);
  },
  /** What the commands of keys make of hashes and sets. */
  async keysOfTypes() {
    const [h, s, copy, to] = ["{js}kh", "{js}ks", "{js}kcopy", "{js}kto"];
    await client.del(h, s, copy, to);
    await client.hset(h, "a", "1");
    await client.sadd(s, 1, 2);
    assert.deepEqual([await client.type(h), await client.type(s)], ["hash", "set"]);
    assert.deepEqual([await client.object("ENCODING", h), await client.object("ENCODING", s)], ["listpack", "intset"]);
    assert.deepEqual([await client.copy(h, copy), await client.copy(s, copy), await client.copy(s, copy, "REPLACE")], [1, 0, 1]);
    assert.equal(await client.rename(copy, to), "OK");
    assert.deepEqual((await client.smembers(to)).sort(), ["1", "2"]);
    const found = new Set();
    for (const node of isProxy ? [client] : client.nodes("master")) {
      for await (const keys of node.scanStream({ match: "{js}k*", type: "set" })) keys.forEach((k) => found.add(k));
    }
    assert.deepEqual(found, new Set([s, to]));
  },
  async errors() {
    await client.set("js:text", "x");
    await assert.rejects(client.incr("js:text"), { message: "ERR value is not an integer or out of range" });
    await assert.rejects(client.call("SET", "js:text"), /wrong number of arguments for 'set' command/);
  },
  async server() {
    const one = isProxy ? client : client.nodes("master")[0];
    assert.match(await one.info(), /redis_version:7/);
    assert((await one.command("COUNT")) > 50);
    assert((await one.config("GET", "*")).length > 4);
    assert((await one.time())[0] > 1600000000);
  },
  async replicas() {
    if (isProxy) return;
    await client.set("js:r", "1");
    const reader = new Redis.Cluster([{ host: "127.0.0.1", port: Number(port) }], { scaleReads: "slave" });
    const deadline = Date.now() + 10000;
    while ((await reader.get("js:r")) !== "1") assert(Date.now() < deadline, "the write does not arrive");
    for (let i = 0; i < 100; i++) assert.equal(await reader.get(`{js}p${i}`), String(i));
    reader.disconnect();
  },
  async failover() {
    const keys = [...Array(30).keys()].map((i) => `js:f${i}`);
    for (const key of keys) await client.del(key);
    // WATCH needs connections of its own, which a cluster client does not give.
    const tellers = isProxy ? [client.duplicate({ db: 1 }), client.duplicate({ db: 1 })] : [];
    const banks = new Banks("js", tellers, commit);
    others.push(...tellers);
    const errors = await writesWhileKilling(victim, async (i) => {
      if (i % 3 === 0) await banks.race(i);
      await client.incr(keys[i % 30]);
    });
    if (isProxy) await banks.audit(errors);
    let total = 0;
    for (const key of keys) total += Number(await client.get(key));
    assert(total >= 900, `900 acknowledged, ${total} there`);
    assert(!isProxy || errors > 0 || total === 900, `900 acknowledged, ${total} there`);
  },
};

run(steps).then(() => [client, ...others].forEach((each) => each.disconnect()));
