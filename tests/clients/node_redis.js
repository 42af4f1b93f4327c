// node-redis (the package `redis`) against a proxy (`proxy`) or a node (`cluster`): MODE PORT PROTOCOL PID-TO-KILL.
"use strict";
const assert = require("node:assert");
const { createClient, createCluster, RESP_TYPES, WatchError } = require("redis");
const { Banks } = require("./locking.js");
const { run, writesWhileKilling } = require("./steps.js");

const [mode, port, protocol, victim] = process.argv.slice(2);
const isProxy = mode === "proxy";
const socket = { host: "127.0.0.1", port: Number(port), reconnectStrategy: 100 };
const client = isProxy
  ? createClient({ socket, RESP: Number(protocol) })
  : createCluster({ rootNodes: [{ socket }], defaults: { socket: { reconnectStrategy: 100 } }, RESP: Number(protocol) });
client.on("error", () => {});
/** Further connections, closed at the end. */
const others = [];

/** All that an iterator of node-redis yields, part by part. */
const all = async (iterator) => {
  const found = [];
  for await (const part of iterator) found.push(...part);
  return found;
};

const commit = (connection, pairs) =>
  pairs
    .reduce((multi, [key, value]) => multi.set(key, value), connection.multi())
    .exec()
    .catch((error) => (error instanceof WatchError ? false : Promise.reject(error)));

const steps = {
  async basics() {
    await client.del(["{nr}a", "{nr}n"]);
    assert.equal(await client.set("{nr}a", "1", { expiration: { type: "EX", value: 100 } }), "OK");
    assert.deepEqual([await client.get("{nr}a"), await client.ttl("{nr}a")], ["1", 100]);
    assert.equal(await client.set("{nr}a", "2", { condition: "NX" }), null);
    assert.equal(await client.incrBy("{nr}n", 5), 5);
    assert.deepEqual(await client.mGet(["{nr}a", "{nr}n", "{nr}none"]), ["1", "5", null]);
    await assert.rejects(client.hSet("{nr}a", "a", "1"), /WRONGTYPE/);
  },
  async pipelines() {
    const pipe = client.multi();
    for (let i = 0; i < 500; i++) pipe.set(`{nr}p${i}`, i).get(`{nr}p${i}`);
    assert.deepEqual(
      await pipe.execAsPipeline(),
      [...Array(500).keys()].flatMap((i) => ["OK", String(i)]),
    );
  },
  async transactions() {
    const [, added, fields] = await client.multi().del("{nr}t1").hSet("{nr}t1", "a", "1").hGetAll("{nr}t1").exec();
    assert.deepEqual([added, { ...fields }], [1, { a: "1" }]);
  },
  async hashes() {
    const h = "{nr}h";
    await client.del(h);
    assert.equal(await client.hSet(h, { a: 1, b: "text" }), 2);
    assert.equal(await client.hSetNX(h, "a", "3"), 0);
    assert.deepEqual(await client.hmGet(h, ["a", "none"]), ["1", null]);
    assert.deepEqual([await client.hIncrBy(h, "a", 6), await client.hIncrByFloat(h, "a", 0.5)], [7, "7.5"]);
    assert.deepEqual({ ...(await client.hGetAll(h)) }, { a: "7.5", b: "text" });
    assert.deepEqual([await client.hLen(h), await client.hStrLen(h, "b"), await client.hExists(h, "none")], [2, 4, 0]);
    assert.deepEqual(
      [await client.hKeys(h), await client.hVals(h)].map((list) => list.sort().join()),
      ["a,b", "7.5,text"],
    );
    assert.deepEqual([await client.hDel(h, ["b", "none"]), await client.hGet(h, "b")], [1, null]);
    assert.deepEqual(await client.hRandFieldCountWithValues(h, 5), [{ field: "a", value: "7.5" }]);
    const fields = Object.fromEntries([...Array(1000).keys()].map((i) => [`field${i}`, String(i)]));
    assert.equal(await client.hSet(h, fields), 1000);
    const found = await all(client.hScanIterator(h, { MATCH: "field*", COUNT: 50 }));
    assert.deepEqual(Object.fromEntries(found.map(({ field, value }) => [field, value])), fields);
  },
  async sets() {
    const [s, t, to] = ["{nr}s", "{nr}t", "{nr}to"];
    const sorted = async (reply) => [...(await reply)].sort().join("");
    await client.del([s, t, to]);
    assert.deepEqual([await client.sAdd(s, ["a", "b", "c"]), await client.sAdd(t, ["b", "c", "d"])], [3, 3]);
    assert.deepEqual([await client.sCard(s), await client.sIsMember(s, "a"), await client.smIsMember(s, ["a", "d"])], [3, 1, [1, 0]]);
    assert.deepEqual(
      [await sorted(client.sInter([s, t])), await sorted(client.sUnion([s, t])), await sorted(client.sDiff([s, t]))],
      ["bc", "abcd", "a"],
    );
    assert.deepEqual(
      [await client.sInterStore(to, [s, t]), await client.sUnionStore(to, [s, t]), await client.sDiffStore(to, [s, t])],
      [2, 4, 1],
    );
    assert.deepEqual([await client.sInterCard([s, t]), await client.sInterCard([s, t], { LIMIT: 1 })], [2, 1]);
    assert.deepEqual([await client.sMove(s, t, "a"), await sorted(client.sMembers(t)), await client.sRem(s, "b")], [1, "abcd", 1]);
    assert.deepEqual([await client.sRandMember(s), await client.sPop(s), await client.exists(s)], ["c", "c", 0]);
    const members = [...Array(1000).keys()].map(String);
    assert.equal(await client.sAdd(s, members), 1000);
    assert.deepEqual(new Set(await all(client.sScanIterator(s, { COUNT: 50 }))), new Set(members));
  },
  /** A worker moves each job to a list of its own, and removes it there when it is done. */
  async queue() {
    const [jobs, taken] = ["{nr}jobs", "{nr}taken"];
    await client.del([jobs, taken]);
    assert.equal(await client.rPush(jobs, ["a", "b", "c"]), 3);
    assert.deepEqual([await client.lMove(jobs, taken, "LEFT", "RIGHT"), await client.lRem(taken, 1, "a")], ["a", 1]);
    assert.deepEqual([await client.lPopCount(jobs, 5), await client.lPop(jobs)], [["b", "c"], null]);
  },
  async timeline() {
    const [key, posts] = ["nr:timeline", [...Array(1000).keys()].map((i) => `post number ${i}`)];
    await client.del(key);
    assert.deepEqual([await client.lPush(key, posts), await client.lTrim(key, 0, 99), await client.lLen(key)], [1000, "OK", 100]);
    assert.deepEqual(await client.lRange(key, 10, 19), posts.reverse().slice(10, 20));
  },
  async leaderboard() {
    const [key, players] = ["nr:board", [...Array(300).keys()].map((i) => ({ value: `p${i}`, score: i }))];
    await client.del(key);
    assert.deepEqual([await client.zAdd(key, players), await client.zIncrBy(key, 500.5, "p0")], [300, 500.5]);
    assert.deepEqual(await client.zRangeWithScores(key, 0, 1, { REV: true }), [{ value: "p0", score: 500.5 }, players[299]]);
    assert.deepEqual(await client.zRankWithScore(key, "p2"), { rank: 1, score: 2 });
    assert.deepEqual([await client.zPopMin(key), await client.zPopMinCount(key, 2)], [players[1], players.slice(2, 4)]);
  },
  /** Counts the requests of the last second, by their times in milliseconds. */
  async rateLimit() {
    const [key, counts] = ["nr:window", []];
    await client.del(key);
    for (const now of [0, 400, 800, 1000, 1900].map((ms) => 1700000000000 + ms)) {
      await client.zRemRangeByScore(key, -Infinity, now - 1000);
      await client.zAdd(key, { value: String(now), score: now });
      counts.push(await client.zCard(key));
    }
    assert.deepEqual(counts, [1, 2, 3, 3, 2]);
  },
  async sort() {
    const [ids, to] = ["{nr}ids", "{nr}sorted"];
    await client.sAdd(ids, ["10", "9", "2"]);
    assert.deepEqual(await client.sortRo(ids, { DIRECTION: "DESC" }), ["10", "9", "2"]);
    assert.deepEqual([await client.sortStore(ids, to, { ALPHA: true }), await client.lRange(to, 0, -1)], [3, ["10", "2", "9"]]);
  },
  async dumpAndRestore() {
    const [key, to] = ["nr:dumped", "nr:restored"];
    await client.hSet(key, { a: "1", b: "text" });
    const payload = await client.withTypeMapping({ [RESP_TYPES.BLOB_STRING]: Buffer }).dump(key);
    assert.equal(await client.restore(to, 0, payload, { REPLACE: true }), "OK");
    assert.deepEqual({ ...(await client.hGetAll(to)) }, { a: "1", b: "text" });
  },
  /** What the commands of keys make of hashes and sets. */
  async keysOfTypes() {
    const [h, s, to] = ["{nr}kh", "{nr}ks", "{nr}kto"];
    await client.del([h, s, to]);
    await client.hSet(h, "a", "1");
    await client.sAdd(s, ["1", "2"]);
    assert.deepEqual([await client.type(h), await client.objectEncoding(s)], ["hash", "intset"]);
    assert.deepEqual(
      [await client.copy(h, to), await client.copy(s, to), await client.rename(s, to), await client.type(to)],
      [1, 0, "OK", "set"],
    );
    assert.deepEqual(new Set(await all(client.scanIterator({ MATCH: "{nr}k*", TYPE: "hash" }))), new Set([h]));
  },
  async documentsAndFilters() {
    const [doc, seen] = ["{nr}doc", "{nr}seen"];
    await client.del([doc, seen]);
    assert.equal(await client.json.set(doc, "$", { name: "café", items: [1, 5] }), "OK");
    assert.deepEqual(await client.json.numIncrBy(doc, "$.items[?(@>2)]", 0.5), [5.5]);
    assert.deepEqual(await client.json.get(doc), { name: "café", items: [1, 5.5] });
    assert.deepEqual(await client.json.mGet([doc, "{nr}none"], "$.name"), [["café"], null]);
    assert.deepEqual(await client.bf.mAdd(seen, ["a", "b", "a"]), [true, true, false]);
    assert.deepEqual(await client.bf.mExists(seen, ["a", "c"]), [true, false]);
    assert.equal((await client.bf.info(seen))["Number of items inserted"], 2);
  },
  async failover() {
    const keys = [...Array(30).keys()].map((i) => `nr:f${i}`);
    for (const key of keys) await client.del(key);
    // WATCH needs connections of its own, which a cluster client does not give.
    const tellers = isProxy ? [await client.duplicate().connect(), await client.duplicate().connect()] : [];
    const banks = new Banks("nr", tellers, commit);
    others.push(...tellers);
    const errors = await writesWhileKilling(victim, async (i) => {
      if (i % 3 === 0) await banks.race(i);
      await client.hIncrBy(keys[i % 30], "n", 1);
    });
    if (isProxy) await banks.audit(errors);
    let total = 0;
    for (const key of keys) total += Number(await client.hGet(key, "n"));
    assert(total >= 900, `900 acknowledged, ${total} there`);
    assert(!isProxy || errors > 0 || total === 900, `900 acknowledged, ${total} there`);
  },
};

client
  .connect()
  .then(() => run(steps))
  .then(() => [client, ...others].forEach((each) => each.destroy()));
