// Hello world, the consumer.
const { Offset } = require("rabbitmq-stream-js-client");
const { open } = require("./client");

open("hello").then((client) =>
  client.declareConsumer({ stream: "hello", offset: Offset.first() }, (message) => {
    console.log(`received ${message.content}`);
  }),
);
