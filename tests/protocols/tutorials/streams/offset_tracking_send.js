// Offset tracking, the producer: 99 messages and a marker. It closes without waiting for confirms.
const { open } = require("./client");

open("tracked").then(async (client) => {
  const publisher = await client.declarePublisher({ stream: "tracked" });
  for (const body of [...Array(99).fill("hello"), "marker"]) {
    await publisher.send(Buffer.from(body));
  }
  await client.close();
});
