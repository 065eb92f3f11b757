// Publishes numbered messages with QoS 1 through one node, and gets them in a lasting session through another.
// Usage: client.js PUBLISHER_PORT SUBSCRIBER_PORT,OTHER_PORT TOPIC COUNT VERSION
// Prints "half" when half of the messages are there, waits for the subscriber's next connection, and prints "done"
// when each message has come.

const mqtt = require("mqtt");

const [publisherPort, subscriberPorts, topic, count, version] = process.argv.slice(2);
const half = Number(count) / 2;
const servers = subscriberPorts.split(",").map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const login = { username: "guest", password: "guest", protocolVersion: Number(version) };
const got = new Set();

const publisher = mqtt.connect({ host: "127.0.0.1", port: Number(publisherPort), ...login });
const subscriber = mqtt.connect({
  servers,
  clientId: topic,
  clean: false,
  reconnectPeriod: 100,
  properties: { sessionExpiryInterval: 600 },
  ...login,
});

async function publish(from, to) {
  for (let number = from; number < to; number += 1) {
    await publisher.publishAsync(topic, String(number), { qos: 1 });
  }
}

subscriber.on("message", (_topic, payload) => {
  got.add(String(payload));
  if (got.size === half) console.log("half");
  if (got.size === Number(count)) {
    console.log("done");
    publisher.end();
    subscriber.end();
  }
});

subscriber.once("connect", async () => {
  await subscriber.subscribeAsync(topic, { qos: 1 });
  subscriber.on("connect", () => console.log("connected again"));
  // A message can arrive before its PUBACK, so the connection can close while the first half is unconfirmed.
  const closed = new Promise((resolve) => subscriber.once("close", resolve));
  await publish(0, half);
  await closed;
  await publish(half, Number(count));
});
