// Offset tracking, the consumer: resumes after its stored offset, and stops at the next marker.
const { Offset } = require("rabbitmq-stream-js-client");
const { open } = require("./client");

open("tracked").then(async (client) => {
  const offset = await client.queryOffset({ stream: "tracked", reference: "tutorial" }).then(
    (stored) => Offset.offset(stored + 1n),
    () => Offset.first(),
  );
  const offsets = [];
  let done = false;
  const consumer = client.declareConsumer({ stream: "tracked", offset, consumerRef: "tutorial" }, async (message) => {
    if (done) return;
    const isMarker = message.content.toString() === "marker";
    done = isMarker;
    offsets.push(message.offset);
    if (offsets.length % 10 === 0 || isMarker) await (await consumer).storeOffset(message.offset);
    if (isMarker) {
      await client.close();
      console.log(`consumed ${offsets.length} from ${offsets[0]} to ${offsets.at(-1)}`);
    }
  });
});
