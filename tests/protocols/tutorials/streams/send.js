// Hello world, the producer. It closes without waiting for a confirm.
const { open } = require("./client");

open("hello").then(async (client) => {
  const publisher = await client.declarePublisher({ stream: "hello" });
  await publisher.send(Buffer.from("Hello World!"));
  await client.close();
});
