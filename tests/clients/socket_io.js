// Pairs of socket.io servers, joined by each of its two adapters through a proxy: MODE PORT PROTOCOL PID-TO-KILL.
"use strict";
const assert = require("node:assert");
const { once } = require("node:events");
const http = require("node:http");
const { createAdapter, createShardedAdapter } = require("@socket.io/redis-adapter");
const { createClient } = require("redis");
const { Server } = require("socket.io");
const { io } = require("socket.io-client");
const { range, run, until, writesWhileKilling } = require("./steps.js");

// A room has its own channel; so many that the victim leads some.
const ROOMS = range(15).map((n) => `room${n}`);
const [, port, protocol, victim] = process.argv.slice(2);
// Without a listener for errors, a connection that ends ends this script.
const connect = () => createClient({ socket: { host: "127.0.0.1", port: Number(port) }, RESP: Number(protocol) }).connect();

async function serve(adapter) {
  const [publisher, subscriber] = [await connect(), await connect()];
  // A subscriber that may have missed a message is disconnected, and the client then subscribes again.
  const errors = [];
  subscriber.on("error", (error) => errors.push(error));
  const listener = http.createServer().listen(0, "127.0.0.1");
  await once(listener, "listening");
  const server = new Server(listener, { adapter: adapter(publisher, subscriber) });
  return { server, publisher, subscriber, errors, url: `http://127.0.0.1:${listener.address().port}` };
}

/** One server speaks, and a browser at the other is in all rooms. */
async function pair(adapter) {
  const [near, far] = [await serve(adapter), await serve(adapter)];
  const heard = ROOMS.map(() => []);
  const browser = io(far.url, { transports: ["websocket"] });
  browser.on("number", (i) => heard[i % ROOMS.length].push(i));
  browser.on("double", (n, answer) => answer(2 * n));
  const [socket] = await once(far.server, "connection");
  await socket.join(ROOMS);
  // Answered behind the subscriptions.
  await Promise.all([near.subscriber.ping(), far.subscriber.ping()]);
  return { ...near, far, heard, id: socket.id };
}

const pairs = [];
const steps = {
  async start() {
    pairs.push(await pair(createAdapter), await pair(createShardedAdapter));
  },
  /** A request waits for as many answers as PUBSUB counts servers. */
  async requests() {
    for (const { server, id } of pairs) {
      await until("two servers", async () => (await server.of("/").adapter.serverCount()) === 2);
      assert.deepEqual((await server.in(ROOMS[0]).fetchSockets()).map((socket) => socket.id), [id]);
      assert.deepEqual(await server.timeout(20000).emitWithAck("double", 21), [42]);
    }
  },
  async failover() {
    await writesWhileKilling(victim, async (i) => {
      for (const { server } of pairs) server.to(ROOMS[i % ROOMS.length]).emit("number", i);
      // Several messages are under way when the node dies.
      if (i % 7 === 0) await Promise.all(pairs.map(({ publisher }) => publisher.ping()));
    });
    for (const { server, subscriber, far, heard } of pairs) {
      await until("the subscribers", () => subscriber.isReady && far.subscriber.isReady);
      const last = ROOMS.map((_, room) => 900 + room);
      for (const i of last) server.to(ROOMS[i % ROOMS.length]).emit("number", i);
      await until("the last messages", () => last.every((i, room) => heard[room].includes(i)));
      for (const [room, numbers] of heard.entries()) {
        const sent = range(900 + ROOMS.length).filter((i) => i % ROOMS.length === room);
        // Only a subscriber that was disconnected may lack messages.
        assert.deepEqual(numbers, far.errors.length === 0 ? sent : sent.filter((i) => numbers.includes(i)));
      }
    }
    await steps.requests();
  },
};

run(steps).then(() => process.exit());
